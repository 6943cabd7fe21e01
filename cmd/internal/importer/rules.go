package importer

import (
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

const allow, deny = "true", "false"

// Access describes who can access a collection. The zero value allows only administrators.
type Access struct {
	Read, Create, Update, Delete Condition
	// Model holds the property protection and constraints. If it is nil, they remain unchanged.
	Model *schema.Model
	// Lists names the array properties that the conditions compare. Users can write them only if the
	// schema declares them.
	Lists []string
	// Reasons explains why the access is stricter than in the source system.
	Reasons []string
}

// Rules holds the row-level access rules of a collection. Every rule must be set, because an
// application in open access mode treats a missing rule as allowing all access.
type Rules struct {
	Read   string `json:"read"`
	Create string `json:"create"`
	Update string `json:"update"`
	Delete string `json:"delete"`
}

// Locked returns rules that deny access to everyone except administrators.
func Locked() Rules { return Rules{deny, deny, deny, deny} }

// NamesGroups reports whether a rule names a specific group. The server accepts such a rule only
// after the group has been imported.
func (r Rules) NamesGroups() bool {
	return strings.Contains(r.Read+r.Create+r.Update+r.Delete, groupTest)
}

var namedGroup = regexp.MustCompile(regexp.QuoteMeta(groupTest) + `([^']*)'`)

// Groups returns the distinct groups that the rules name.
func (r Rules) Groups() (groups []string) {
	for _, m := range namedGroup.FindAllStringSubmatch(r.Read+r.Create+r.Update+r.Delete, -1) {
		groups = append(groups, m[1])
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// RenameGroup returns the rules with another name for a group.
func (r Rules) RenameGroup(from, to string) Rules {
	rename := strings.NewReplacer(groupTest+from+"'", groupTest+to+"'").Replace
	return Rules{rename(r.Read), rename(r.Create), rename(r.Update), rename(r.Delete)}
}

// Settings holds the stored settings of a collection that a [Restriction] can change.
type Settings struct {
	Rules  Rules                      `json:"rules"`
	Stamp  json.RawMessage            `json:"stamp"`
	Schema map[string]json.RawMessage `json:"schema"`
	schema.Model
}

// Restriction holds the settings that protect a collection. They must be set before any data is
// imported into it, except for the unique keys and references.
type Restriction struct {
	Collection string        `json:"collection"`
	Rules      Rules         `json:"rules"`
	Model      *schema.Model `json:"model,omitempty"`
	Lists      []string      `json:"lists,omitempty"`
	Reasons    []string      `json:"reasons,omitempty"`
}

// Settings returns the body of the request that updates the collection's settings. Properties that
// are hidden or read-only in the current settings remain so.
func (r Restriction) Settings(current *Settings) map[string]any {
	settings := map[string]any{"rules": r.Rules}
	if len(r.Lists) > 0 {
		settings["schema"] = withLists(current.Schema, r.Lists)
	}
	m := r.Model
	if m == nil {
		return settings
	}
	union := func(names, more []string) []string {
		names = slices.Concat(names, more)
		slices.SortStableFunc(names, func(a, b string) int { return strings.Compare(Fold(a), Fold(b)) })
		return slices.CompactFunc(names, func(a, b string) bool { return Fold(a) == Fold(b) })
	}
	settings["hidden"], settings["readOnly"] = union(m.Hidden, current.Hidden), union(m.ReadOnly, current.ReadOnly)
	if m.Public != nil {
		settings["public"] = m.Public
	}
	if m.Defaults != nil {
		settings["defaults"] = m.Defaults
	}
	if schema.IsData(r.Collection, 0) {
		// In the source systems, name and owner are ordinary fields.
		settings["stamp"] = nil
		settings["uniqueName"] = false
		settings["unique"] = m.Unique
		settings["references"] = m.References
	}
	return settings
}

// withLists returns a copy of a schema, which may be nil, that allows an array or a single string
// in the given properties. Existing declarations are kept.
func withLists(current map[string]json.RawMessage, lists []string) map[string]json.RawMessage {
	properties := map[string]json.RawMessage{}
	for _, name := range lists {
		properties[name] = json.RawMessage(`{"type":["array","string"]}`)
	}
	_ = json.Unmarshal(current["properties"], &properties) // The keyword is an object, or missing.
	extended := map[string]json.RawMessage{}
	maps.Copy(extended, current)
	extended["properties"] = transfer.MustMarshal(properties)
	return extended
}

// HasConstraints reports whether the restriction has unique keys or references.
func (r Restriction) HasConstraints() bool {
	return r.Model != nil && len(r.Model.Unique)+len(r.Model.References) > 0
}

// WithoutNewConstraints returns the restriction without the unique keys and references that the
// current settings lack.
func (r Restriction) WithoutNewConstraints(current *schema.Model) Restriction {
	if !r.HasConstraints() {
		return r
	}
	m := *r.Model
	m.Unique = slices.DeleteFunc(slices.Clone(m.Unique), func(key schema.UniqueKey) bool {
		return !slices.ContainsFunc(current.Unique, func(other schema.UniqueKey) bool {
			return reflect.DeepEqual(canonical("unique", toJSONValue(key)), canonical("unique", toJSONValue(other)))
		})
	})
	m.References = maps.Clone(m.References)
	maps.DeleteFunc(m.References, func(name string, reference schema.Reference) bool {
		return !reflect.DeepEqual(reference, current.References[name])
	})
	r.Model = &m
	return r
}

// Changes returns the sorted names of the settings that [Restriction.Settings] would change.
func (r Restriction) Changes(current *Settings) (names []string) {
	stored, _ := toJSONValue(current).(map[string]any)
	if current.UniqueName == nil {
		stored["uniqueName"] = true
	}
	for name, value := range r.Settings(current) {
		if !reflect.DeepEqual(canonical(name, toJSONValue(value)), canonical(name, stored[name])) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// toJSONValue converts a setting to the generic types of package json.
func toJSONValue(setting any) (value any) {
	_ = json.Unmarshal(transfer.MustMarshal(setting), &value) // The input is valid JSON.
	return value
}

// canonical returns a setting's value in a form in which equivalent values are equal.
func canonical(name string, value any) any {
	switch v := value.(type) {
	case map[string]any:
		if len(v) == 0 {
			return nil
		}
	case []any: // a set of property names, or of unique keys
		if len(v) == 0 && name != "public" {
			return nil
		}
		items := []string{}
		for _, item := range v {
			items = append(items, Fold(fmt.Sprintf("%q", canonical(name, item))))
		}
		slices.Sort(items)
		return slices.Compact(items)
	}
	return value
}

// String describes the restriction for the import report.
func (r Restriction) String() string {
	text := fmt.Sprintf("rules of %s: read: %s; create: %s; update: %s; delete: %s", r.Collection, r.Rules.Read, r.Rules.Create, r.Rules.Update, r.Rules.Delete)
	if r.Rules == Locked() {
		text = fmt.Sprintf("rules of %s: administrators only", r.Collection)
	}
	if m := r.Model; m != nil {
		if len(m.Hidden) > 0 {
			text += "\n  hidden: " + strings.Join(m.Hidden, ", ")
		}
		for _, key := range m.Unique {
			text += "\n  unique: " + strings.Join(key.Properties, ", ")
		}
		for _, name := range slices.Sorted(maps.Keys(m.References)) {
			text += "\n  deleted with: " + name
		}
	}
	for _, reason := range r.Reasons {
		text += "\n  restricted: " + reason
	}
	return text
}

// Restrict records who can access a collection, replacing the result of an earlier call.
// Collections that cannot have rules are ignored; see [Spool.OwnerModeReason].
func (s *Spool) Restrict(collection string, a Access) {
	t, err := schema.Of(collection)
	if err != nil {
		return // An invalid collection needs no rules, because the server rejects all of its entities.
	}
	if t.NoRowRules || !t.Supported {
		return
	}
	reasons := slices.Clone(a.Reasons)
	if a.Model != nil && len(a.Model.Hidden) > entity.MaxProtected {
		reasons = append(reasons, fmt.Sprintf("cannot hide more than %d properties", entity.MaxProtected))
		a = Access{Model: &schema.Model{}}
	}
	rule := func(operation string, c Condition) string {
		text, omitted := c.rule(operation)
		reasons = append(reasons, omitted...)
		return text
	}
	r := Restriction{Collection: t.Collection, Model: a.Model, Lists: slices.Compact(slices.Sorted(slices.Values(a.Lists)))}
	r.Rules = Rules{rule("read", a.Read), rule("create", a.Create), rule("update", a.Update), rule("delete", a.Delete)}
	for _, reason := range reasons {
		if !slices.Contains(r.Reasons, reason) {
			r.Reasons = append(r.Reasons, reason)
		}
	}
	s.restrictions[t.Collection] = r
}

// Restrictions returns the recorded restrictions, ordered by collection.
func (s *Spool) Restrictions() (list []Restriction) {
	for _, name := range slices.Sorted(maps.Keys(s.restrictions)) {
		list = append(list, s.restrictions[name])
	}
	return list
}

// Collections returns the sorted names of the collections that have entities, spelled as in the
// source.
func (s *Spool) Collections() []string { return slices.Sorted(maps.Keys(s.collections)) }

// RequireOwnerMode records why the rules cannot protect the data if users have every permission.
func (s *Spool) RequireOwnerMode(reason string) { s.ownerModeReason = reason }

// OwnerModeReason returns why the application must not be in open access mode, or "" if it may be.
// For example, roles do not support row-level rules and are protected only by permissions. It
// returns "" if the import includes the source system's permissions.
func (s *Spool) OwnerModeReason() string {
	if s.HasPermissions {
		return ""
	}
	var names []string
	for _, name := range s.Collections() {
		if t, err := schema.Of(name); err == nil && t.NoRowRules && !slices.Contains(names, t.Collection) {
			names = append(names, t.Collection)
		}
	}
	if len(names) > 0 {
		return "row-level rules cannot protect " + strings.Join(names, ", ")
	}
	return s.ownerModeReason
}

// IsRole reports whether the line creates a role.
func IsRole(l *transfer.Line) bool {
	return l.Kind == transfer.KindEntity && holdsRoles(l.Entity.Collection)
}

func holdsRoles(collection string) bool {
	t, err := schema.Of(collection)
	return err == nil && t.Grantee == schema.Role
}

// DefaultRole returns "guest" or "default" if the line creates that role, and otherwise "". The
// permissions of these two roles apply to every caller.
func DefaultRole(l *transfer.Line) string {
	if !IsRole(l) {
		return ""
	}
	var role struct {
		Name string `json:"name"`
	}
	if json.Unmarshal(l.Entity.JSON, &role) != nil || (Fold(role.Name) != "guest" && Fold(role.Name) != "default") {
		return ""
	}
	return Fold(role.Name)
}
