package rule

import (
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Negations describes the memberships that rules negate, so that a user can gain access by losing
// them. The zero value has none.
type Negations struct {
	Groups   []entity.ID // groups that a negated test names, as in ${groups} != 'banned'
	AnyGroup bool        // whether the data selects the group, as in team != ${groups}
	Roles    [][]string  // team roles of each test such as team != ${groups:muted}
}

// Add adds the memberships that a rule negates.
func (n *Negations) Add(r *Rule) { n.add(r.root, true) }

func (n *Negations) add(condition ql.Node, positive bool) {
	ql.MapTests(condition, positive, func(test ql.Node, positive bool) ql.Node {
		if s, ok := test.(*ql.Subquery); ok {
			n.add(s.Where, positive != s.Negated)
		} else if !positive {
			n.addTest(test)
		}
		return test
	})
}

func (n *Negations) addTest(test ql.Node) {
	switch test := test.(type) {
	case *ql.Member:
		id, _ := entity.ParseID(test.Group)
		if !slices.Contains(n.Groups, id) {
			n.Groups = append(n.Groups, id)
		}
	case *ql.Caller:
		if len(test.Roles) > 0 {
			n.Roles = append(n.Roles, test.Roles)
		} else if test.Variable == ql.Groups {
			n.AnyGroup = true
		}
	}
}

// HasGroup reports whether every membership in a group is negated, regardless of its team role.
func (n *Negations) HasGroup(group entity.ID) bool {
	return n.AnyGroup || slices.Contains(n.Groups, group)
}

// LosesRole reports whether a negated test stops matching a member whose team role changes. An
// empty role means no membership.
func (n *Negations) LosesRole(from, to string) bool {
	return slices.ContainsFunc(n.Roles, func(roles []string) bool {
		return slices.Contains(roles, from) && !slices.Contains(roles, to)
	})
}
