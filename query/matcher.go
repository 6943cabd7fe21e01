package query

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// matcher evaluates a query's condition for the entities of one collection, and computes their sort
// values in the same pass. It must not be copied after [matcher.init].
type matcher struct {
	cond.Matcher
	settings     *entity.Settings // collection settings; nil if the matcher is used outside a search
	search       *search          // evaluates the subqueries; if it is nil, they cause an error
	typ          string           // case-folded entity type
	neverMatches bool             // true if the query has a condition or a sort order but the collection has no indexes
	order        *order
	joins        []*ql.Subquery // see [ql.Query.Joins]; they need a search
	ranked       bool           // whether the condition has the order's search

	// The following fields describe the most recently evaluated entity.
	matched     bool
	encodedKeys [][]byte // encoded sort values
	distance    float64  // see [Row.Distance]

	scratch []byte
	idText  [36]byte
}

// circleTag is the tag under which a matcher observes the locations for its distance. The other
// tags are the positions of sort keys.
const circleTag = -1

// init prepares the matcher for a condition and a sort order, either of which may be nil.
func (l *matcher) init(condition ql.Node, order *order, plan *entity.IndexPlan, typ string) {
	l.typ = casefold.String(typ)
	l.order = order
	l.distance = NoDistance
	l.neverMatches = plan.None && ((order != nil && order.explicit) || needsIndexes(condition))
	b := cond.Builder{Plan: plan}
	if condition != nil {
		b.Add(cond.SubqueriesLast(condition))
	}
	if order != nil {
		// Substituting a subquery can remove "search" and "within" from the condition.
		l.ranked = order.search != nil && slices.Contains(conjunctsOf(condition), ql.Node(order.search))
		if order.circle != nil {
			b.Observe(order.circle.Property, circleTag)
		}
		l.encodedKeys = make([][]byte, len(order.keys))
		for i, key := range order.keys {
			if key.kind == byValue || key.kind == byDistance || key.kind == byCollation {
				b.Observe(key.property, i)
			}
		}
	}
	l.Observer, l.Subqueries = l, l
	l.Use(b.Build(typ))
}

// needsIndexes reports whether a condition has a comparison that does not come from a rule.
func needsIndexes(condition ql.Node) (found bool) {
	ql.Walk(condition, func(n ql.Node) {
		switch n := n.(type) {
		case *ql.Compare:
			found = found || !n.Stored
		case *ql.Exists:
			found = found || !n.Stored
		case *ql.Contains, *ql.Within, *ql.Search, *ql.Near:
			found = true
		}
	})
	return found
}

// match reports whether an entity satisfies the condition, and stores its sort values. It returns
// an error if the entity is corrupt or if the meter stops the evaluation.
func (l *matcher) match(e *entity.Entity) (bool, error) {
	if l.neverMatches {
		return false, nil
	}
	l.matched = false
	err := l.readOwn(e)
	if err == nil {
		l.matched, err = l.Result(e)
	}
	if l.matched && l.joins != nil && l.order.explicit {
		err = l.read(e)
	}
	return l.matched && err == nil, err
}

// read stores the sort values and the distance of an entity.
func (l *matcher) read(e *entity.Entity) error {
	if l.joins == nil {
		return l.readOwn(e)
	}
	joined, err := l.search.join(l.joins, *e)
	if err != nil {
		return err
	}
	return l.readOwn(&joined)
}

// readOwn is like read without the joins. It also evaluates everything except the subqueries.
func (l *matcher) readOwn(e *entity.Entity) error {
	l.distance = NoDistance
	for i := range l.encodedKeys {
		l.encodedKeys[i] = l.encodedKeys[i][:0]
	}
	if err := l.Read(e); err != nil {
		return err
	}
	if l.order != nil && l.order.near != nil && len(l.Stored.Vector) == len(l.order.near.Vector) {
		l.distance = l.order.distanceTo(l.Stored.Vector)
	}
	return nil
}

// ObserveValue implements [cond.Observer].
func (l *matcher) ObserveValue(tag int, v *entity.Value) {
	if tag != circleTag && l.order.keys[tag].kind != byDistance {
		l.sortValue(tag, v)
	}
}

// ObservePoint implements [cond.Observer].
func (l *matcher) ObservePoint(tag int, lat, lng float64) {
	if tag == circleTag {
		d := float64(index.Distance(l.order.circle.Lat, l.order.circle.Lng, lat, lng)) / 1000
		if l.distance == NoDistance || d < l.distance {
			l.distance = d
		}
	} else if l.order.keys[tag].kind == byDistance {
		l.sortDistance(tag, lat, lng)
	}
}

// Test implements [cond.Subqueries].
func (l *matcher) Test(n *ql.Subquery, e entity.Entity) (bool, error) {
	if l.search == nil {
		return false, errCannotProbe
	}
	return cond.TestSubquery(nil, n, &e, false, func(value entity.ID) (bool, error) {
		found, err := l.search.probe(n, value)
		if errors.Is(err, rule.ErrProbeLimit) { // The subqueries of a rule are false if they are unknown.
			return n.Negated, nil
		}
		return found, err
	})
}
