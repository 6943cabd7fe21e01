package query

import (
	"bytes"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxSortedExtremes is the maximum number of outputs that [search.aggregateBySorting] computes,
// because each can cost as much as reading all matches.
const maxSortedExtremes = 4

// aggregateBySorting computes an aggregation that has only minimums and maximums. It finds each of
// them as the first entity of a sorted page. It returns false and leaves a unchanged if it cannot.
//
// The aggregation then counts only those entities. A live query that removes more entities than
// that runs again; see [Aggregation.remove].
func (s *search) aggregateBySorting(a *Aggregation, part *collectionState) bool {
	settings, err := s.settings(part)
	if s.fail(err) {
		return false
	}
	if len(a.spec.Outputs) > maxSortedExtremes || s.order.circle != nil || part.joins != nil {
		return false
	}
	for _, o := range a.spec.Outputs {
		isExtreme := o.Func == ql.Min || o.Func == ql.Max
		if !isExtreme || o.Property == "type" || !settings.Usable(o.Property) {
			return false
		}
	}
	for i, o := range a.spec.Outputs {
		rows, ok := s.firstBy(part, ql.SortKey{Property: o.Property, Desc: o.Func == ql.Max})
		if !ok {
			a.reset()
			a.index = ""
			return false
		}
		for plan := s.plan; plan != nil; plan = plan.Parts[0] {
			a.index = plan.Index
			if len(plan.Parts) == 0 {
				break
			}
		}
		if s.err != nil || len(rows) == 0 {
			break
		}
		first := &rows[0].Entity
		if s.fail(a.add(first, s.req.From.Type, uint64(first.Seq))) {
			break
		}
		// Sorting truncates long strings and rounds long integers, but an aggregate does not.
		if isIncomplete(keys.AppendValue(nil, &a.groups[""].accumulators[i].best.Value)) {
			a.reset()
			a.index = ""
			return false
		}
	}
	return true
}

// firstBy returns a page with the match that sorts first by key. The search must not have a page.
// It returns false if the sort could reach the key limit although the query has few matches.
func (s *search) firstBy(part *collectionState, key ql.SortKey) ([]Row, bool) {
	req := *s.req
	original := s.order
	separate := s.separate
	defer func() {
		*s.req = req
		s.order = original
		part.matcher = nil
		s.rows = nil
		s.bytes = 0
		s.omissions = nil
		s.separate = separate
		part.readable, s.runs = nil, 0 // A canceled plan leaves its filters in an undefined state.
	}()
	s.order = &order{keys: []sortKey{newSortKey(key, nil)}, explicit: true, maxStringLen: keys.MaxValue, search: original.search}
	s.req.Limit = 1
	s.req.HasCapacity = nil
	part.matcher = nil
	if !part.isRestricted() && part.condition != nil {
		p := s.newPlanner(part)
		if p == nil {
			return nil, false
		}
		if w := p.bestWalk(); w == nil || len(w.rest) > 0 {
			return nil, false
		}
	}
	s.collection()
	return s.rows, true
}

// extremeEntry is the first or last value of one property among index entries.
type extremeEntry struct {
	encoded []byte
	seq     entity.Seq // newest entity that has the value; 0 if there is no value
}

// offer keeps a value if its class sorts first, or if it is further in the given direction within
// the same class. The direction is -1 for the first value and 1 for the last.
func (e *extremeEntry) offer(encoded []byte, seq entity.Seq, direction int) {
	if e.seq != 0 {
		if encoded[0] != e.encoded[0] {
			direction = -1
		}
		if order := direction * bytes.Compare(encoded, e.encoded); order < 0 || (order == 0 && seq < e.seq) {
			return
		}
	}
	e.encoded = append(e.encoded[:0], encoded...)
	e.seq = seq
}

// addExtremes updates the minimums and maximums of a group from the entities that have its first
// and last value in the index. It returns false if such a value is truncated or rounded.
func (g *indexAggregator) addExtremes(cells []cell, extremes *[2]extremeEntry) bool {
	s := g.planner.search
	a := g.aggregation
	descending := g.columns[g.measuredAt].Desc
	group, err := a.groupOf(cells)
	for i, output := range a.computed {
		f := a.spec.Outputs[output].Func
		if s.fail(err) || (f != ql.Min && f != ql.Max) {
			continue
		}
		holder := &extremes[bit((f == ql.Max) != descending)]
		encoded := bytes.Clone(holder.encoded)
		if descending {
			invert(encoded[1:])
		}
		if isIncomplete(encoded) {
			return false
		}
		if e, found := s.getReadable(entity.End{Collection: g.planner.catalog.collection, Seq: holder.seq}); found {
			s.fail(a.accumulateEntity(&group.accumulators[i], output, &e, s.req.From.Type))
		}
	}
	return true
}
