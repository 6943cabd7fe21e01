package appconfig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// nextSettings returns the settings of each collection after the configuration is applied.
func (t *target) nextSettings(st *state) map[string]*entity.Settings {
	next := map[string]*entity.Settings{}
	for name := range t.Collections {
		s := st.settings[name]
		if change := t.changes[name]; change != nil {
			s = settingsOf(change)
			s.Plan.Constraints = model.Constraints(&s.Model)
			s.Times = st.settings[name].Times // These describe the entities as they are stored now.
		}
		s.Dependents, next[name] = nil, &s // Each dependent reports its own warnings.
	}
	for _, name := range []string{usersCollection, groupsCollection} {
		if t.changes[name] == nil && t.limitsByDefault(st, name) {
			next[name] = cmp.Or(next[name], new(entity.DefaultSettings()))
			next[name].Model.HasWritable = true
		}
	}
	return next
}

// reviewPaths adds the [model.Paths.Warnings] of all collections to t.
func (t *target) reviewPaths(b compiled.ResourceBudget, st *state) error {
	next := t.nextSettings(st)
	var list []model.RulePath
	err := b.Compute(st.bytes+4*ql.MaxRule*len(next), func() error {
		for _, name := range slices.Sorted(maps.Keys(next)) {
			list = append(list, model.RulePaths(name, next[name], func(name string) (*entity.Settings, error) { return next[name], nil })...)
		}
		return nil
	})
	if err != nil {
		return err
	}
	byCollection := map[string][]model.RulePath{}
	for _, p := range list {
		if p.Inner {
			byCollection[p.Collection] = append(byCollection[p.Collection], p)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(byCollection)) {
		s := cmp.Or(next[name], new(entity.DefaultSettings()))
		warnings, err := compiled.SpellingWarnings(b, name, s, byCollection[name])
		if err != nil {
			return err
		}
		t.warn(name, warnings)
	}
	return nil
}

// reviewRules checks the rules, and adds their warnings to t. It also finds the stored rules that
// have never been resolved. If the document repeats such a rule, reviewRules returns a change for
// it and marks its collection to be saved.
func (t *target) reviewRules(st *state) (changes []Change, err error) {
	next := t.nextSettings(st)
	nextLookup := func(name string) (*entity.Settings, error) { return next[name], nil }
	storedLookup := func(name string) (*entity.Settings, error) { return new(st.settings[name]), nil }
	schemas := model.SchemaCache{}
	for _, name := range slices.Sorted(maps.Keys(next)) {
		warnings, err := model.SubqueryWarnings(name, next[name], nextLookup)
		if err != nil {
			return nil, err
		}
		stored := st.settings[name]
		kept, err := schema.CheckRules(name, storedLookup, nextLookup, schemas)
		if err != nil {
			return nil, at(err, "collections", name)
		}
		warnings = append(warnings, kept...)
		for i, row := range stored.Rules {
			if row.Tree == "" || row.Text != next[name].Rules[i].Text {
				continue
			}
			r, err := rule.Decode(row.Tree)
			if err != nil {
				return nil, err
			}
			expanded := model.ExpandRule(r, &stored)
			problem := "has a path that does not follow its reference"
			if !r.IsResolved() {
				problem = "was imported with a subquery that cannot be evaluated"
			} else if expanded == r {
				continue
			}
			warnings = append(warnings, fmt.Sprintf("the stored %s rule %s until the collection is saved again", entity.RuleNames[i], problem))
			if t.changes[name] != nil {
				t.unresolved = append(t.unresolved, name)
				changes = append(changes, Change{Path: "collections." + name + ".rules." + entity.RuleNames[i], From: row.Text, To: expanded.String()})
			}
		}
		t.warn(name, warnings)
	}
	return changes, nil
}
