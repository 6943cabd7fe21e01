package appconfig

import (
	"fmt"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// reviewRules adds the warnings about subqueries to t. It also finds the stored rules that have
// never been resolved. If the document repeats such a rule, reviewRules returns a change for it and
// marks its collection to be saved.
func (t *target) reviewRules(st *state, protocol uint32) (changes []Change, err error) {
	next := map[string]*entity.Settings{}
	for name := range t.Collections {
		s := st.settings[name]
		if change := t.changes[name]; change != nil {
			s = settingsOf(change)
			s.Plan.Constraints = model.Constraints(&s.Model)
		}
		s.Dependents, next[name] = nil, &s // Each dependent reports its own warnings.
	}
	for _, name := range slices.Sorted(maps.Keys(next)) {
		warnings, err := model.SubqueryWarnings(name, next[name], func(name string) (*entity.Settings, error) { return next[name], nil })
		if err != nil {
			return nil, err
		}
		stored := st.settings[name]
		for i, row := range stored.Rules {
			if row.Tree == "" || row.Text != next[name].Rules[i].Text {
				continue
			}
			r, err := rule.Decode(row.Tree)
			if err != nil {
				return nil, err
			}
			expanded, problem := model.ExpandRule(r, &stored), "has a path that does not follow its reference"
			if !r.IsResolved() {
				problem = "was imported with a subquery that cannot be evaluated"
			} else if expanded == r {
				continue
			}
			warnings = append(warnings, fmt.Sprintf("the stored %s rule %s until the collection is saved again", entity.RuleNames[i], problem))
			if t.changes[name] != nil && protocol >= 12 {
				t.unresolved = append(t.unresolved, name)
				changes = append(changes, Change{Path: "collections." + name + ".rules." + entity.RuleNames[i], From: row.Text, To: expanded.String()})
			}
		}
		t.warn(name, warnings)
	}
	return changes, nil
}

// keyWarnings is like [model.KeyWarnings] for settings that are not stored yet, in which the paths
// of the read rule do not follow their references.
func keyWarnings(s *entity.Settings) []string {
	expanded := *s
	if r, err := rule.Decode(s.Rules[entity.RuleRead].Tree); err == nil { // An empty tree does not decode.
		expanded.Rules[entity.RuleRead].Tree = model.ExpandRule(r, s).Tree()
	}
	return model.KeyWarnings(&expanded)
}
