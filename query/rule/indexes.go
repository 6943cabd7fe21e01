package rule

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// ValidateIndexes returns an IllegalArgument error unless the plan's indexes can find the entities
// that the rule allows. Each "or" branch must contain either a group membership test or an equality
// comparison of an indexed property. Without one, every list request would have to scan the entire
// collection. Only protocol 12 requires this.
func (r *Rule) ValidateIndexes(plan *entity.IndexPlan) error {
	branch, property := unindexedBranch(r.root, plan)
	switch {
	case branch == nil:
		return nil
	case property != "":
		return fault.Replicated(fault.IllegalArgument, "read rule requires an index on property %q; add it to fields", property)
	}
	return fault.Replicated(fault.IllegalArgument, "no index can serve '%s' in the read rule; it must contain 'property = …' or '${groups} = …' without negation", ql.Format(branch))
}

// UnindexedBranch returns the first "or" branch of the rule that no index of a plan serves, or nil.
func (r *Rule) UnindexedBranch(plan *entity.IndexPlan) ql.Node {
	branch, _ := unindexedBranch(r.root, plan)
	return branch
}

// unindexedBranch returns the first "or" branch of n whose matches cannot be found with an index,
// or nil if there is no such branch. If indexing one more property would make the branch
// searchable, it also returns that property.
func unindexedBranch(n ql.Node, plan *entity.IndexPlan) (branch ql.Node, property string) {
	switch n := n.(type) {
	case *ql.Truth, *ql.Member, *ql.Attribute:
		return nil, ""
	case *ql.Or:
		for _, part := range n.List {
			if branch, property = unindexedBranch(part, plan); branch != nil {
				return branch, property
			}
		}
		return nil, ""
	case *ql.And:
		for _, part := range n.List {
			failed, name := unindexedBranch(part, plan)
			if failed == nil {
				return nil, ""
			}
			if property == "" {
				property = name
			}
		}
		return n, property
	case *ql.Subquery:
		if n.Negated {
			return n, ""
		}
	case *ql.Not:
		if !ql.IsSelfContained(n) && len(ql.AppendProperties(nil, n)) == 0 { // It tests only the caller.
			return nil, ""
		}
	case *ql.Exists:
		return n, ""
	case *ql.Caller:
		if n.Op != ql.Equal {
			return n, ""
		}
	case *ql.Compare:
		if n.Op != ql.Equal {
			return n, ""
		}
	}
	property = propertyOf(n)
	if property != "" && plan.HasEntries(property) {
		return nil, ""
	}
	return n, property
}
