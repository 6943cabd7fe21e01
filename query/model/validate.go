package model

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

const users, groups = "users", "groups"

// fileMetadata is the property in which the server describes an entity's file.
const fileMetadata = "file-metadata"

func invalid(format string, args ...any) error {
	return fault.Replicated(fault.IllegalArgument, format, args...)
}

// Complete validates the model of a collection against its other settings and the application's
// settings, and sets s.Unvalidated. It returns an IllegalArgument error for invalid settings.
// References must also be checked with [ValidateLink].
func Complete(meter *work.Meter, collection string, s *entity.Settings, app *entity.AppModel) error {
	if err := ValidateLimits(collection, &s.Model); err != nil {
		return err
	}
	if err := validateNames(collection, &s.Model); err != nil {
		return err
	}
	if err := validateSearch(s); err != nil {
		return err
	}
	if err := validateWords(s); err != nil {
		return err
	}
	if err := validateVectors(s); err != nil {
		return err
	}
	if err := validateThumbnails(s.Model.Thumbnails); err != nil {
		return err
	}
	m := CompileFor(collection, s)
	if err := m.validateConstraints(s, app.Renames); err != nil {
		return err
	}
	if err := m.validateRoles(collection, &s.Rules, app.Teams.Roles); err != nil {
		return err
	}
	return m.completeSchema(meter, collection, s)
}

// ValidateLimits checks that the collection supports the model's settings and that no list is too
// long.
func ValidateLimits(collection string, m *entity.Model) error {
	restricted := *m
	restricted.Thumbnails, restricted.Words = nil, entity.WordIndex{} // Every collection supports these.
	restricted.GuestBytes = 0
	restricted.EntityBytes = 0
	restricted.Renamed = false
	switch builtIn := m.IsBuiltIn(collection); {
	case m.GuestBytes > 0 && !entity.HasGuestLimit(collection):
		return invalid("setting guestBytes is allowed only for collections users and devices")
	case builtIn && m.GuestRead:
		return invalid("built-in collection %s does not support the setting guestRead; give the role guest a permission instead", collection)
	case builtIn && collection != users && collection != groups && len(m.Vectors) > 0:
		return invalid("built-in collection %s does not support the setting vectors", collection)
	case builtIn && collection != users && collection != groups && !restricted.IsZero():
		return invalid("built-in collection %s does not support property protection, keys, references or sequences", collection)
	case builtIn && m.OrdinaryName:
		return invalid("built-in collection %s does not support uniqueName; use unique instead", collection)
	case m.HasPublic && collection != users:
		return invalid("setting public is allowed only for collection users")
	case max(len(m.ReadOnly), len(m.Immutable), len(m.Hidden), len(m.Public)) > entity.MaxProtected:
		return invalid("readOnly, immutable, hidden and public must each list at most %d properties", entity.MaxProtected)
	case len(m.Words.Paths) > entity.MaxWordPaths:
		return invalid("words must list at most %d properties (got %d)", entity.MaxWordPaths, len(m.Words.Paths))
	case len(m.Defaults) > entity.MaxDefaults:
		return invalid("defaults must be at most %d bytes long (got %d)", entity.MaxDefaults, len(m.Defaults))
	case m.Defaults != "" && (m.Defaults[0] != '{' || m.Defaults[len(m.Defaults)-1] != '}'):
		return invalid("defaults must be a JSON object")
	case len(m.AllKeys()) > entity.MaxKeys:
		return invalid("collection must have at most %d unique keys (got %d)", entity.MaxKeys, len(m.AllKeys()))
	case slices.ContainsFunc(m.AllKeys(), func(key []string) bool { return len(key) == 0 || len(key) > entity.MaxKeyProperties }):
		return invalid("unique key must have 1 to %d properties", entity.MaxKeyProperties)
	case len(m.References) > entity.MaxReferences:
		return invalid("collection must have at most %d references (got %d)", entity.MaxReferences, len(m.References))
	case slices.ContainsFunc(m.References, func(r entity.Reference) bool { return len(r.Match) > entity.MaxMatch }):
		return invalid("reference must match at most %d properties", entity.MaxMatch)
	case len(m.Sequences) > entity.MaxSequences:
		return invalid("collection must have at most %d sequences (got %d)", entity.MaxSequences, len(m.Sequences))
	}
	return validateAllowList(collection, m)
}

// validateSearch checks the properties that have a search index.
func validateSearch(s *entity.Settings) error {
	paths := foldAll(s.Model.Search)
	if len(paths) > ql.MaxSearchProperties {
		return invalid("search must list at most %d properties (got %d)", ql.MaxSearchProperties, len(paths))
	}
	return validateIndexed("search", paths, s.Plan.Covers)
}

// validateWords checks the paths that have a word index. A path can be the parent of an indexed
// field, because it includes its nested properties.
func validateWords(s *entity.Settings) error {
	paths := foldAll(s.Model.Words.Paths)
	for _, path := range paths {
		if dotted := "." + path + "."; strings.Contains(dotted, "..") || strings.Contains(dotted, ".*.") {
			return invalid("words must list property paths without empty names or wildcards (got %.100q)", path)
		}
	}
	fields := slices.Concat(s.Plan.Fields, s.Plan.Declared)
	return validateIndexed("words", paths, func(path string) bool {
		parent := entity.WordIndex{Limited: true, Paths: []string{path}}
		return s.Plan.Covers(path) || slices.ContainsFunc(fields, parent.Includes)
	})
}

// validateIndexed checks that the case-folded paths of a setting are distinct and indexed.
func validateIndexed(setting string, paths []string, isIndexed func(string) bool) error {
	for i, path := range paths {
		isValid := path != "" && len(path) <= index.MaxPath
		if !isValid || slices.Contains(paths[:i], path) || !isIndexed(path) {
			return invalid("%s must list distinct properties that the setting fields includes (got %.100q)", setting, path)
		}
	}
	return nil
}

// validateVectors checks the properties that have a vector index.
func validateVectors(s *entity.Settings) error {
	paths := foldAll(s.Model.Vectors)
	if len(paths) > entity.MaxVectors {
		return invalid("vectors must list at most %d properties (got %d)", entity.MaxVectors, len(paths))
	}
	for i, path := range paths {
		hasKey := func(x entity.Composite) bool {
			return slices.ContainsFunc(x.Keys, func(k entity.CompositeKey) bool { return k.Property == path })
		}
		switch {
		case path == "" || len(path) > index.MaxPath || slices.Contains(paths[:i], path):
			return invalid("vectors must list distinct properties (got %.100q)", path)
		case slices.Contains(serverIndexed, topLevel(path)):
			return invalid("vectors must not list property %.100q, because the server depends on it", path)
		case slices.ContainsFunc(s.Plan.Composites, hasKey):
			return invalid("property %.100q must not be in both vectors and indexes; index only the properties that filter the search", path)
		}
	}
	return nil
}

// serverIndexed lists the properties that are not stored, or whose index the server needs.
var serverIndexed = []string{"uuid", "type", "created", "modified", "metadata", "name", "username", "email", "path"}

// validateThumbnails checks the allowed thumbnail sizes.
func validateThumbnails(sizes []string) error {
	if len(sizes) > entity.MaxThumbnailSizes {
		return invalid("thumbnails must list at most %d sizes (got %d)", entity.MaxThumbnailSizes, len(sizes))
	}
	for i, size := range sizes {
		if _, ok := entity.ParseThumbnailSize(size); !ok || slices.Contains(sizes[:i], size) {
			return invalid("thumbnails must list distinct sizes of the form WxH (crop) or WxHf (fit), with sides from 1 to %d (got %.100q)", entity.MaxThumbnailSide, size)
		}
	}
	return nil
}

// validateNames checks every list of property names in the model.
func validateNames(collection string, m *entity.Model) error {
	type list struct {
		setting string
		names   []string
	}
	var defaults, references, sequences []string
	for member := range jsontext.Members([]byte(m.Defaults)) {
		defaults = append(defaults, member.Name())
		if jsontext.IsEmpty(member.Value) {
			return invalid("default value of property %.100q must not be null or empty", member.Name())
		}
	}
	lists := []list{{"readOnly", m.ReadOnly}, {"immutable", m.Immutable}, {"hidden", m.Hidden}, {"public", m.Public}, {"defaults", defaults}}
	lists = append(lists, list{"writable", m.Writable}, list{"choices", m.Choices})
	for _, key := range m.AllKeys() {
		lists = append(lists, list{"unique", key})
	}
	for _, r := range m.References {
		references, lists = append(references, r.Property), append(lists, list{"match", r.Match})
	}
	for _, s := range m.Sequences {
		sequences = append(sequences, s.Property)
	}
	for _, l := range append(lists, list{"references", references}, list{"sequences", sequences}) {
		seen := make(map[string]bool, len(l.names))
		for _, name := range l.names {
			folded := casefold.String(name)
			switch {
			case name == "" || len(name) > index.MaxPath || strings.Contains(name, "."):
				return invalid("%s must name top-level properties (got %.100q)", l.setting, name)
			case seen[folded]:
				return invalid("%s lists property %.100q twice", l.setting, name)
			case isReserved(collection, l.setting, folded, m):
				return invalid("%s must not list property %.100q of collection %s, because the server depends on it", l.setting, name, collection)
			}
			seen[folded] = true
		}
	}
	return nil
}

// isReserved reports whether a setting must not name the property with the given case-folded name.
func isReserved(collection, setting, name string, m *entity.Model) bool {
	switch name {
	case "uuid", "type", "created", "modified", "metadata", "membership", "connection", fileMetadata:
		return setting != "public" || name != fileMetadata
	case "activated", "confirmed", "disabled", "deactivated", "proven":
		return collection == users && setting != "public"
	case "password", "pin", "oldpassword", "newpassword", "credentials", "credentialshistory":
		return collection == users
	case "username", "email":
		// The error for a duplicate would reveal a hidden value, and a recovery must be able to set any.
		return collection == users && slices.Contains([]string{"hidden", "defaults", "references", "sequences", "match"}, setting)
	case "path":
		return collection == groups && !slices.Contains([]string{"immutable", "writable", "choices"}, setting)
	case "name":
		unique := !m.IsBuiltIn(collection) && !m.OrdinaryName
		return setting == "sequences" || (unique && (setting == "hidden" || setting == "defaults"))
	}
	return false
}

// validateConstraints checks that the keys, references and sequences are consistent with each other
// and with the protection settings.
func (m *Model) validateConstraints(s *entity.Settings, renames entity.Renames) error {
	constraints := Constraints(&s.Model)
	for i, c := range constraints[:len(constraints)-len(s.Model.Search)-len(s.Model.Vectors)] {
		if slices.ContainsFunc(constraints[:i], func(o entity.Constraint) bool { return o.Same(&c) }) {
			return invalid("duplicate unique key on %s", strings.Join(c.Properties, ", "))
		}
		// Clearing the owner would turn a user's entity into the one that administrators address by name.
		if owner := m.referenceOn("owner"); c.NameKey && owner != nil && owner.OnDelete == entity.Clear {
			return invalid("onDelete of reference owner must not be clear, because names are unique per owner")
		}
		err := m.rejectHidden(c.Properties)
		if err != nil && c.Kind == entity.KeyConstraint && !c.NameKey {
			err = m.validateHiddenKey(s, c.Properties)
		}
		if err != nil {
			return err
		}
		if c.Kind != entity.ReferenceConstraint {
			if err := m.rejectLists("a unique key or a sequence", c.Properties...); err != nil {
				return err
			}
		}
	}
	if err := m.rejectLists("the stamp", m.stamped...); err != nil {
		return err
	}
	for _, name := range m.stamped {
		if _, both := jsontext.Find(m.defaults, name); both {
			return invalid("property %.100q must not have both a stamp and a default value", name)
		}
	}
	for i := range m.References {
		if err := m.validateReference(&m.References[i], renames); err != nil {
			return err
		}
	}
	for _, q := range m.Sequences {
		_, hasDefault := jsontext.Find(m.defaults, q.Property)
		if hasDefault || slices.Contains(m.stamped, q.Property) || m.referenceOn(q.Property) != nil {
			return invalid("sequence %.100q must not also have a default value, a stamp or a reference", q.Name)
		}
		if q.Per == "" {
			continue
		}
		if per := m.referenceOn(q.Per); per == nil || per.OnDelete == entity.Clear || m.protectionOf(q.Per) == unprotected {
			return invalid("per of sequence %.100q must name an immutable reference whose onDelete is not clear", q.Name)
		}
	}
	return nil
}

// rejectLists returns an error if a setting that needs single values names a list of references.
func (m *Model) rejectLists(setting string, names ...string) error {
	for _, name := range names {
		if r := m.referenceOn(name); r != nil && r.List {
			return invalid("%s must not use property %.100q, because it is a list of references", setting, r.Name)
		}
	}
	return nil
}

func (m *Model) rejectHidden(names []string) error {
	for _, name := range names {
		if m.protected[name] == hidden {
			return invalid("hidden property %.100q must not be used by a schema, key, reference or sequence, because errors would reveal its value", name)
		}
	}
	return nil
}

// validateHiddenKey checks a unique key that has a hidden property. Users must not be able to try
// values in it, because a duplicate error would reveal the hidden value of another entity.
func (m *Model) validateHiddenKey(s *entity.Settings, names []string) error {
	for _, name := range names {
		_, hasDefault := jsontext.Find(m.defaults, name)
		stamped := slices.Contains(m.stamped, name)
		switch {
		case m.protectionOf(name) == unprotected && !stamped:
			return invalid("property %.100q must be immutable, readOnly or stamped, because it shares a unique key with a hidden property", name)
		case m.protected[name] == hidden && (hasDefault || (stamped && TargetOf(s, name) != users)):
			return invalid("hidden property %.100q of a unique key must not have a default value or a constant stamp, because errors would reveal its value", name)
		}
	}
	return nil
}

func (m *Model) validateReference(r *Reference, renames entity.Renames) error {
	switch group := m.referenceOn(r.MemberOf); {
	case r.Collection == "" || (renames.IsBuiltIn(r.Collection) && r.Collection != users && r.Collection != groups):
		return invalid("reference %.100q must target a data collection, users or groups", r.Name)
	case r.MemberOf != "" && (r.Collection != users || group == nil || group.Collection != groups):
		return invalid("reference %.100q can use memberOf only if it targets users, and memberOf must name a reference to groups", r.Name)
	case r.MemberOf != "" && len(r.Match) > 0:
		return invalid("reference %.100q must not use both match and memberOf", r.Name)
	}
	if err := m.rejectLists("memberOf", r.MemberOf); err != nil {
		return err
	}
	return m.validateMatched(r)
}

// validateMatched checks the matched properties of r against the model of either the collection
// that declares r or the collection that r targets.
func (m *Model) validateMatched(r *Reference) error {
	for _, name := range r.Match {
		if matched := m.referenceOn(name); matched != nil && matched.OnDelete == entity.Clear {
			return invalid("reference %.100q must not match %.100q, whose onDelete is clear", r.Name, name)
		}
	}
	return m.rejectHidden(r.Match)
}

// ValidateLink checks a reference of the named collection against the model of the collection that
// it targets. It returns an IllegalArgument error if they are incompatible.
func ValidateLink(collection string, r *Reference, target *Model) error {
	for _, name := range r.Match {
		if r.Collection == users && (IsAccountState(name) || !casefold.Contains(target.public, name)) {
			return invalid("reference %.100q of collection %s can match only public properties of users that are not part of the account's state (got %.100q)", r.Name, collection, name)
		}
	}
	return target.validateMatched(r)
}

// validateRoles checks the comparisons with team roles in a collection's rules. Every user is an
// admin of some team, so a user who could change the compared property could move an entity into
// that team.
func (m *Model) validateRoles(collection string, rules *entity.RowRules, teamRoles []string) error {
	for i := range rules {
		if rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(rules[i].Tree)
		if err != nil {
			return invalid("malformed %s rule", entity.RuleNames[i])
		}
		if err := m.validateRuleRoles(collection, i, r, teamRoles); err != nil {
			return err
		}
	}
	return nil
}

func (m *Model) validateRuleRoles(collection string, which int, r *rule.Rule, teamRoles []string) error {
	for property, roles := range r.RoleComparisons() {
		for _, role := range roles {
			if !slices.Contains(teamRoles, role) {
				return invalid("%s rule uses the unknown team role %q; list it in the application setting teams.roles", entity.RuleNames[which], role)
			}
		}
		if collection == groups && property == "uuid" {
			continue
		}
		if team := m.referenceOn(property); team == nil || team.Collection != groups || m.protectionOf(property) == unprotected {
			return invalid("property %.100q is compared with team roles, so it must be an immutable or read-only reference to groups", property)
		}
	}
	return nil
}

// completeSchema checks the schema against the model and determines the properties that are removed
// before validation.
func (m *Model) completeSchema(meter *work.Meter, collection string, s *entity.Settings) error {
	s.Unvalidated = nil
	if s.Schema == "" {
		return nil
	}
	outline, err := OutlineOf(meter, []byte(s.Schema))
	if err != nil {
		return err
	}
	mentioned := foldAll(outline.Mentioned)
	required := foldAll(outline.Required)
	if err := m.rejectHidden(mentioned); err != nil {
		return err
	}
	for _, r := range m.References {
		if r.OnDelete == entity.Clear && !r.List && slices.Contains(required, r.Property) {
			return invalid("schema must not require reference %.100q, because its onDelete is clear", r.Name)
		}
	}
	removed := foldAll(s.Model.Hidden)
	for _, q := range m.Sequences {
		removed = append(removed, q.Property)
		if slices.Contains(required, q.Property) {
			return invalid("schema must not require sequence %.100q, because the number is assigned after validation", q.Name)
		}
	}
	assigned := append(slices.Clone(m.stamped), fileMetadata)
	if collection == users {
		if at := slices.IndexFunc(mentioned, func(name string) bool { return slices.Contains(accountStatus, name) }); at >= 0 {
			return invalid("schema must not use property %q, because the server manages the status of accounts", mentioned[at])
		}
		removed, assigned = append(removed, accountStatus...), append(assigned, accountIdentifiers...)
	}
	if collection == groups {
		assigned = append(assigned, "path", "name")
	}
	for member := range jsontext.Members(m.defaults) {
		assigned = append(assigned, member.Folded())
	}
	if !meter.Charge(work.Of(len(assigned)*len(mentioned), 5)) {
		return work.ErrExceeded
	}
	if !outline.Incomplete { // Otherwise, the schema may constrain any of these properties.
		removed = append(removed, slices.DeleteFunc(assigned, func(name string) bool { return slices.Contains(mentioned, name) })...)
	}
	slices.Sort(removed)
	s.Unvalidated = slices.Compact(removed)
	return nil
}
