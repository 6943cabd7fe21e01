package query

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// listed executes a query over a list of activities, such as a feed. If the query has no sort
// order, the results keep the order of the list.
func (s *search) listed() {
	part := s.collectionState(s.req.From.ID)
	if part == nil || part.hidesAll() {
		return
	}
	condition := part.condition
	var l *matcher
	if condition != nil || !s.order.isDefault() {
		l = s.matcher(s.req.From.ID)
		if l == nil || l.neverMatches {
			s.explain(func() *Plan { return &Plan{Kind: "nothing", Detail: "the collection has no indexes"} })
			return
		}
	}
	defer s.explain(func() *Plan {
		plan := filtered(&Plan{Kind: "list", Examined: s.meter.examined}, condition != nil)
		if s.order.isDefault() {
			return plan
		}
		return parentPlan("sort", plan)
	})
	if s.req.Limit == 0 {
		return
	}
	if !s.order.isDefault() {
		s.listedTop(l)
		return
	}
	s.eachListed(true, func(published int64, e *entity.Entity) bool {
		distance := float64(NoDistance)
		if l != nil {
			matches, ok := s.evaluate(l, e)
			if !ok || !matches {
				return ok
			}
			distance = l.distance
		}
		count := len(s.rows)
		more := s.emit(s.req.From.ID, e, 0, distance)
		if len(s.rows) > count {
			s.rows[count].Published = published
		}
		return more
	})
}

// listedTop evaluates every activity in the list and emits the first page of matches in the query's
// sort order.
func (s *search) listedTop(l *matcher) {
	found := s.newTopK()
	s.eachListed(false, func(_ int64, e *entity.Entity) bool {
		return s.consider(found, l, e, entity.End{Collection: s.req.From.ID, Seq: e.Seq}, 0)
	})
	if s.err == nil {
		s.emitItems(found.sorted())
	}
}

// eachListed calls visit for each activity in list order until visit returns false. If the boolean
// argument is true, iteration starts at the first activity of the requested page; otherwise it
// starts at the beginning of the list. Activities that are deleted or hidden from the viewer are
// skipped. The callback must not retain the entity.
func (s *search) eachListed(resumed bool, visit func(published int64, e *entity.Entity) bool) {
	r := s.req.List
	all := s.scan(keys.ListRange(s.view.Partition(), s.req.App, r.Owner, r.List))
	ok := false
	if start, exclusive, from := s.firstListed(); resumed && from {
		ok = s.seekListed(all, start, exclusive)
	} else if s.order.oldest {
		ok = all.last()
	} else {
		ok = all.first()
	}
	for ok {
		_, _, published, seq, valid := keys.DecodeListed(all.key())
		if !valid {
			s.fail(fault.New(fault.Corrupt, "partition %d: malformed activity list key %x", s.view.Partition(), all.key()))
			return
		}
		e, found := s.getReadable(entity.End{Collection: s.req.From.ID, Seq: seq})
		if s.err != nil {
			return
		}
		if found && !visit(published, &e) {
			return
		}
		if s.order.oldest {
			ok = all.prev()
		} else {
			ok = all.next()
		}
	}
}

// firstListed returns the position in an activity list at which the requested page starts. If
// exclusive is true, the activity at that position is not part of the page. The third result is
// false if there is no such position because the page starts at the beginning of the list.
func (s *search) firstListed() (pos []byte, exclusive, from bool) {
	if s.after != nil {
		return s.after.raw, true, true
	}
	if s.req.Start == 0 {
		return nil, false, false
	}
	published, listed, err := storage.Listed(s.view, s.req.App, s.req.Start, s.req.List.Owner, s.req.List.List)
	if s.fail(err) || !listed {
		return nil, false, false
	}
	return keys.AppendListPosition(nil, published, s.req.Start), false, true
}

// seekListed positions a list iterator at the first activity at or after pos, or strictly after pos
// if exclusive is true.
func (s *search) seekListed(all *scan, pos []byte, exclusive bool) bool {
	key, _ := keys.ListRange(s.view.Partition(), s.req.App, s.req.List.Owner, s.req.List.List)
	key = append(key, pos...)
	switch {
	case s.order.oldest && exclusive:
		return all.seekBefore(key)
	case s.order.oldest:
		return all.seekBefore(append(key, 0)) // Appending a zero byte gives the key's immediate successor.
	case exclusive:
		return all.seek(append(key, 0))
	}
	return all.seek(key)
}

// inList reports whether the activity with the given sequence number belongs to the activity list
// being queried.
func (s *search) inList(seq entity.Seq) bool {
	_, listed, err := storage.Listed(s.view, s.req.App, seq, s.req.List.Owner, s.req.List.List)
	return !s.fail(err) && !s.fail(s.meter.add(1)) && listed
}
