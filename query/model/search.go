package model

import (
	"slices"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// withStoredForms returns q, or a copy whose times and search have the form that the collection
// stores. The settings may be nil.
func withStoredForms(q *ql.Query, s *entity.Settings) *ql.Query {
	q = withStoredTimes(q, s)
	if s == nil || len(s.Plan.Constraints) == 0 {
		return q
	}
	search, err := q.Search()
	if err != nil { // The engine reports an invalid search.
		return q
	}
	if search == nil || !slices.ContainsFunc(search.Properties, s.IgnoresSymbols) {
		return q
	}
	adapted := *q
	adapted.Where = ignoreSymbols(q.Where)
	return &adapted
}

// ignoreSymbols returns a copy of a condition whose search has [ql.Search.IgnoresSymbols].
func ignoreSymbols(n ql.Node) ql.Node {
	switch n := n.(type) {
	case *ql.Search:
		search := *n
		search.IgnoresSymbols = true
		return &search
	case *ql.And:
		and := *n
		and.List = slices.Clone(n.List)
		for i, part := range n.List {
			and.List[i] = ignoreSymbols(part)
		}
		return &and
	}
	return n
}
