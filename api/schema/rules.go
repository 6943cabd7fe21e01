package schema

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// GroupFinder returns the UUID of the group with the given path or UUID. It returns an
// IllegalArgument error if the group does not exist.
type GroupFinder func(name string) (entity.ID, error)

// ParseRules parses the row-level rules in a settings request. It returns nil if text is empty,
// meaning that the rules are unchanged. JSON null removes all rules. ParseRules returns an
// IllegalArgument error or a query parsing error if the rules are invalid.
func (t *Type) ParseRules(text json.RawMessage, group GroupFinder) (*entity.RowRules, error) {
	if len(text) == 0 {
		return nil, nil
	}
	rules := new(entity.RowRules)
	if string(text) == "null" {
		return rules, nil
	}
	if t.NoRowRules {
		return nil, fault.New(fault.IllegalArgument, "collection %s does not support row-level rules%s", t.Collection, t.RenameHint())
	}
	if text[0] != '{' {
		return nil, fault.New(fault.IllegalArgument, "rules must be an object with the keys read, create, update and delete")
	}
	for m := range jsontext.Members(text) {
		at := slices.IndexFunc(entity.RuleNames[:], m.Is)
		condition, isString := m.Text()
		switch {
		case at < 0:
			return nil, fault.New(fault.IllegalArgument, "unknown rule %.100q: must be read, create, update or delete", m.Name())
		case string(m.Value) == "null":
			continue
		case !isString:
			return nil, fault.New(fault.IllegalArgument, "%s rule must be a string", entity.RuleNames[at])
		}
		r, normalized, err := rule.Parse(condition, group)
		if f := fault.ClientError(err); f != nil {
			return nil, fault.New(f.Code, "invalid %s rule: %s", entity.RuleNames[at], f.Message)
		}
		if err != nil {
			return nil, err
		}
		for _, s := range r.Subqueries() {
			if !s.IsInherited() && !isCollectionName(s.Collection) {
				return nil, fault.New(fault.IllegalArgument, "invalid %s rule: subquery must name a collection in the plural (got %.100q)", entity.RuleNames[at], s.Collection)
			}
		}
		rules[at] = entity.RowRule{Text: normalized, Tree: r.Tree()}
	}
	return rules, nil
}

// isCollectionName reports whether name is the exact, plural name of a default or data collection.
func isCollectionName(name string) bool {
	t, err := Of(name)
	if err != nil {
		return false
	}
	return t.Collection == name && (t.Default || IsData(name, 0))
}

// Changed returns the settings with the model, stamp, schema and rules that a change gives them.
func Changed(s entity.Settings, change *command.CollectionChange) entity.Settings {
	change.ApplyTo(&s.Model)
	s.Stamp = *cmp.Or(change.Settings.Stamp, &s.Stamp)
	s.Schema = *cmp.Or(change.Settings.Schema, &s.Schema)
	s.Rules = *cmp.Or(change.Settings.Rules, &s.Rules)
	return s
}

// CheckRules applies [model.CheckRule] to the next rules of a collection. If a rule has the same
// defects under the stored settings, it returns a warning instead of an error, so that other
// settings remain editable. Related calls should share schemas, which must not be nil.
func CheckRules(collection string, stored, next model.SettingsLookup, schemas model.SchemaCache) (warnings []string, err error) {
	// The update rule precedes the create rule, which may be a copy that the client has not written.
	for _, i := range []int{entity.RuleRead, entity.RuleUpdate, entity.RuleCreate, entity.RuleDelete} {
		text, defects, err := ruleDefects(collection, i, next, schemas)
		if err != nil {
			return nil, err
		}
		if len(defects) == 0 {
			continue
		}
		storedText, storedDefects, err := ruleDefects(collection, i, stored, schemas)
		if err != nil {
			return nil, err
		}
		name := entity.RuleNames[i]
		if text != storedText {
			return nil, fault.New(defects[0].Code, "invalid %s rule: %s", name, defects[0].Message)
		}
		for _, f := range defects {
			if !slices.ContainsFunc(storedDefects, func(old *fault.Error) bool { return old.Message == f.Message }) {
				return nil, fault.New(f.Code, "change would make the %s rule of collection %s invalid, so change the rule too: %s", name, collection, f.Message)
			}
		}
		warnings = append(warnings, fmt.Sprintf("the stored %s rule still applies, but should be corrected: %s", name, defects[0].Message))
	}
	return warnings, nil
}

// ruleDefects returns the text of a collection's rule, which is empty if there is none, and the
// client errors of [model.CheckRule].
func ruleDefects(collection string, which int, lookup model.SettingsLookup, schemas model.SchemaCache) (text string, defects []*fault.Error, err error) {
	s, err := lookup(collection)
	if err != nil {
		return "", nil, err
	}
	if s == nil || s.Rules[which].Text == "" {
		return "", nil, nil
	}
	typesOf := func(name string) model.PropertyTypes {
		t, err := Of(name)
		switch {
		case err != nil:
			return nil
		case name == collection:
			return t.In(s.Model.Renames(name))
		}
		return t.AsData()
	}
	text = s.Rules[which].Text
	for _, err := range model.CheckRule(collection, which, text, lookup, schemas, typesOf) {
		f := fault.ClientError(err)
		if f == nil {
			return "", nil, err
		}
		defects = append(defects, f)
	}
	return text, defects, nil
}

// CheckPaths returns an IllegalArgument error if a change to the stored settings of a collection
// would spell a path in two ways, or have one of the [model.Mistakes]. A defect that the stored
// settings already have is accepted, so that the other settings remain editable.
func CheckPaths(collection string, stored entity.Settings, change *command.CollectionChange) error {
	next := Changed(stored, change)
	defectsOf := func(s *entity.Settings) []string {
		return slices.Concat(model.CompilePaths(collection, s).Conflicts, model.Mistakes(collection, s))
	}
	conflicts := defectsOf(&next)
	if len(conflicts) == 0 {
		return nil
	}
	existing := map[string]bool{}
	for _, defect := range defectsOf(&stored) {
		existing[defect] = true
	}
	if i := slices.IndexFunc(conflicts, func(c string) bool { return !existing[c] }); i >= 0 {
		return fault.New(fault.IllegalArgument, "invalid property declarations: %s", conflicts[i])
	}
	return nil
}

// FailsClosed reports whether the omitted rules of a collection deny access. They do in an owner
// application, except in a built-in collection that has no rules and is protected by permissions.
func FailsClosed(builtIn, owned bool, rules *entity.RowRules) bool {
	return owned && (!builtIn || *rules != entity.RowRules{})
}

// CompleteRules closes the omitted rules of new settings if [FailsClosed] is true. It returns
// warnings about the omitted rules.
func CompleteRules(builtIn, owned bool, rules *entity.RowRules) (warnings []string) {
	if FailsClosed(builtIn, owned, rules) {
		return CloseRules(rules)
	}
	return OpenRuleWarnings(rules)
}

// HasAllRules reports whether a collection has a rule for reading, updating and deleting.
func HasAllRules(rules *entity.RowRules) bool {
	return rules[entity.RuleRead].Tree != "" && rules[entity.RuleUpdate].Tree != "" && rules[entity.RuleDelete].Tree != ""
}

// CloseRules fills in missing rules so that access is denied by default. A missing read, update or
// delete rule is set to false, and a missing create rule is copied from the update rule. CloseRules
// returns a warning for each rule that it fills in.
func CloseRules(rules *entity.RowRules) (warnings []string) {
	for _, i := range []int{entity.RuleRead, entity.RuleUpdate, entity.RuleDelete} {
		if rules[i].Tree == "" {
			rules[i] = rule.Never()
			warnings = append(warnings, fmt.Sprintf("the rule %[1]s is missing and was set to false, so only administrators can %[1]s entities", entity.RuleNames[i]))
		}
	}
	if rules[entity.RuleCreate].Tree == "" {
		rules[entity.RuleCreate] = rules[entity.RuleUpdate]
		warnings = append(warnings, "the rule create is missing and was copied from the rule update")
	}
	return warnings
}

// CheckCopiedCreate returns an IllegalArgument error if [CloseRules] would copy an update rule that
// ignores a reference that the read rule follows. Users could then add entities to any parent that
// they can read.
func CheckCopiedCreate(s *entity.Settings) error {
	update := s.Rules[entity.RuleUpdate]
	isCopied := s.Rules[entity.RuleCreate].Tree == "" && update.Tree != ""
	// Under the rule true, users can move any entity to any parent anyway.
	if !isCopied || update.Tree == rule.Never().Tree || update.Text == "true" {
		return nil
	}
	read, err := rule.Decode(s.Rules[entity.RuleRead].Tree)
	if err != nil { // An empty tree does not decode.
		return nil
	}
	followed := ql.Subqueries(model.ExpandRule(read, s).Root())
	for _, r := range s.Model.References {
		_, isStamped := jsontext.Find([]byte(s.Stamp), r.Property)
		isFollowed := slices.ContainsFunc(followed, func(n *ql.Subquery) bool { return casefold.Equal(n.Property, r.Property) })
		isTested := slices.ContainsFunc(ql.RulePaths(update.Text), func(path string) bool {
			property, _, _ := strings.Cut(path, ".")
			return casefold.Equal(property, r.Property)
		})
		if isFollowed && !isStamped && !isTested {
			return fault.New(fault.IllegalArgument, "missing create rule: the update rule cannot replace it, because it does not test the reference %[1]s; "+
				"set it to readable(%[1]s) or updatable(%[1]s), and add any other tests", r.Property)
		}
	}
	return nil
}

// OpenRuleWarnings returns a warning for each missing update or delete rule, because a missing rule
// leaves the operation unrestricted. Use it for rules that have not been completed by [CloseRules].
// It returns nil if the collection has no rules.
func OpenRuleWarnings(rules *entity.RowRules) (warnings []string) {
	if *rules == (entity.RowRules{}) {
		return nil
	}
	for _, i := range []int{entity.RuleUpdate, entity.RuleDelete} {
		if rules[i].Tree == "" {
			warnings = append(warnings, fmt.Sprintf("the rule %[1]s is missing, so every caller with the permission can %[1]s any entity that it can read", entity.RuleNames[i]))
		}
	}
	return warnings
}

// ParseStamp parses a collection's "stamp" setting and returns it in the format in which it is
// stored. A stamp is a set of property values that the server assigns to new entities. It applies
// only if the caller who creates the entity is subject to row-level rules.
//
// ParseStamp returns nil if text is empty, meaning that the stamp is unchanged. JSON null removes
// the stamp. An invalid stamp results in an IllegalArgument or PropertyTypeConversion error.
func (t *Type) ParseStamp(text json.RawMessage) (*string, error) {
	if len(text) == 0 {
		return nil, nil
	}
	stamp := ""
	if string(text) == "null" {
		return &stamp, nil
	}
	if t.NoRowRules {
		return nil, fault.New(fault.IllegalArgument, "collection %s does not support the \"stamp\" setting%s", t.Collection, t.RenameHint())
	}
	if text[0] != '{' {
		return nil, fault.New(fault.IllegalArgument, "\"stamp\" setting must be an object that maps property names to values")
	}
	var object jsontext.Builder
	for m := range jsontext.Members(text) {
		if name := m.Name(); !t.stampable(name) {
			return nil, fault.New(fault.IllegalArgument, "property %.100q of collection %s is not allowed in the \"stamp\" setting", name, t.Collection)
		}
		value, err := Convert(m.Name(), t.Class(m.Name()), m.Value)
		if err != nil {
			return nil, err
		}
		object.Key(m.Key).Raw(value)
	}
	stamp = string(object.Finish())
	if stamp == "{}" {
		stamp = ""
	}
	_, err := rule.ParseStamp(stamp)
	return &stamp, err
}

// stampable reports whether a property may be listed in a stamp (the properties that the server
// assigns to new entities). System properties, secrets and unique properties are not allowed.
func (t *Type) stampable(property string) bool {
	return !DroppedOnUpdate(property) && !t.Secret(property) && !casefold.Contains(t.Unique, property) && !casefold.Contains(t.Sealed, property)
}
