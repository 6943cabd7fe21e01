package query

import (
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Filter decides whether entities of one collection satisfy a condition. It is not safe for
// concurrent use.
type Filter struct{ matcher matcher }

// NewFilter returns a filter for a condition. A nil condition matches every entity. The plan
// argument specifies which properties are indexed; all other properties are treated as missing. If
// the plan disables indexing, no entity satisfies a non-nil condition. The typ argument is the
// value of the entities' "type" property.
func NewFilter(condition ql.Node, plan *entity.IndexPlan, typ string) *Filter {
	f := new(Filter)
	f.matcher.init(condition, nil, plan, typ)
	return f
}

// Match reports whether an entity satisfies the condition. It returns an error only if the entity
// is corrupt or the condition has a subquery.
func (f *Filter) Match(e *entity.Entity) (bool, error) { return f.matcher.match(e) }
