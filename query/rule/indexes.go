package rule

import (
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// UnindexedBranch returns the first "or" branch of the rule that no index of a plan serves, or nil.
// An index serves a branch that contains a group membership test or an equality comparison of an
// indexed property.
func (r *Rule) UnindexedBranch(plan *entity.IndexPlan) ql.Node {
	return unindexedBranch(r.root, plan)
}

// unindexedBranch implements [Rule.UnindexedBranch] for the condition n.
func unindexedBranch(n ql.Node, plan *entity.IndexPlan) ql.Node {
	switch n := n.(type) {
	case *ql.Truth, *ql.Member, *ql.Attribute:
		return nil
	case *ql.Or:
		for _, part := range n.List {
			if branch := unindexedBranch(part, plan); branch != nil {
				return branch
			}
		}
		return nil
	case *ql.And:
		for _, part := range n.List {
			if unindexedBranch(part, plan) == nil {
				return nil
			}
		}
		return n
	case *ql.Subquery:
		if n.Negated {
			return n
		}
	case *ql.Not:
		if !ql.IsSelfContained(n) && len(ql.AppendProperties(nil, n)) == 0 { // It tests only the caller.
			return nil
		}
	case *ql.Exists:
		return n
	case *ql.Caller:
		if n.Op != ql.Equal {
			return n
		}
	case *ql.Compare:
		if n.Op != ql.Equal {
			return n
		}
	}
	property := propertyOf(n)
	if property != "" && plan.HasEntries(property) {
		return nil
	}
	return n
}
