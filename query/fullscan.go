package query

import (
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// firstRank returns the rank (position in the default order) at which the page starts. It returns
// false if no entity can follow the cursor.
func (s *search) firstRank() (uint64, bool) {
	switch {
	case s.after != nil:
		return s.after.rank + 1, s.after.rank+1 != 0
	case s.req.Start != 0:
		return s.order.rank(s.req.Start), true
	}
	return 0, true
}

// scanInOrder scans the collection in the default order, starting at the given rank, and adds the
// matching entities to the page. If the matcher is nil, all entities match. If the scan reaches its
// limit on evaluated entities before the page is complete, scanInOrder returns the rank at which to
// resume.
func (s *search) scanInOrder(l *matcher, from uint64, a attempt) (next uint64, done bool) {
	c := s.req.From.ID
	all := s.scan(keys.EntityRange(s.view.Partition(), s.req.App, s.storageOf(c)))
	defer s.explain(func() *Plan { return s.scanPlan(all, l != nil) })
	if s.req.Limit == 0 {
		return 0, true
	}
	distance := float64(NoDistance)
	for ok := s.seekRank(all, c, from); ok; ok = s.stepRank(all) {
		_, seq, _ := keys.DecodeEntity(all.key())
		if s.isSeparate(seq) {
			continue
		}
		if a.exhausted(s.skipped + len(s.rows)) {
			return s.order.rank(seq), false
		}
		if l == nil && s.skipped < s.offset {
			s.skipped++
			continue
		}
		e, ok := s.decode(all.value(), seq)
		if !ok {
			break
		}
		if l != nil {
			matches, ok := s.evaluate(l, &e)
			if !ok {
				break
			}
			if !matches {
				continue
			}
			distance = l.distance
		}
		if !s.emit(c, &e, 0, distance) {
			break
		}
	}
	return 0, true
}

// evaluate reports whether an entity satisfies the matcher l, and records the cost. Entities that
// are evaluated separately never match. The second result is false if the search has failed.
func (s *search) evaluate(l *matcher, e *entity.Entity) (matches, ok bool) {
	if s.isSeparate(e.Seq) {
		return false, true
	}
	return s.evaluateAny(l, e)
}

// evaluateAny is like [search.evaluate], but skips no entity.
func (s *search) evaluateAny(l *matcher, e *entity.Entity) (matches, ok bool) {
	matches, err := l.match(e)
	if s.fail(err) || s.fail(s.meter.add(sizeKeys(len(e.JSON)))) {
		return false, false
	}
	if work := l.TakeWork(); work > 0 && s.fail(s.meter.add(work)) {
		return false, false
	}
	return matches, true
}

// seekRank positions an entity iterator at the first entity that has at least the given rank.
func (s *search) seekRank(all *scan, c entity.CollectionID, from uint64) bool {
	if from == 0 {
		if s.order.oldest {
			return all.last()
		}
		return all.first()
	}
	s.key = keys.AppendEntity(s.key[:0], s.view.Partition(), s.req.App, s.storageOf(c), s.order.seq(from))
	if !s.order.oldest {
		return all.seek(s.key)
	}
	return all.seekBefore(keys.Successor(s.key))
}

// stepRank advances an iterator to the next entity in the default order.
func (s *search) stepRank(all *scan) bool {
	if s.order.oldest {
		return all.prev()
	}
	return all.next()
}

// scanForTop evaluates every entity in the collection and emits the first page of matches in sort
// order.
func (s *search) scanForTop(l *matcher) { s.scanRemaining(l, s.newTopK(), nil) }

// scanRemaining is like [search.scanForTop], but adds to found and skips the entities in seen,
// which may be nil.
func (s *search) scanRemaining(l *matcher, found *topK, seen *seqSet) {
	c := s.req.From.ID
	all := s.scan(keys.EntityRange(s.view.Partition(), s.req.App, s.storageOf(c)))
	defer s.explain(func() *Plan { return parentPlan("sort", s.scanPlan(all, true)) })
	if s.req.Limit == 0 {
		return
	}
	for ok := s.seekRank(all, c, 0); ok; ok = s.stepRank(all) {
		_, seq, _ := keys.DecodeEntity(all.key())
		if seen != nil && seen.has(seq) {
			continue
		}
		e, ok := s.decode(all.value(), seq)
		if !ok || !s.consider(found, l, &e, entity.End{Collection: c, Seq: seq}, 0) {
			return
		}
	}
	if s.err == nil {
		s.emitItems(found.sorted())
	}
}

// consider evaluates an entity against the query and, if it matches, offers it to the given topK,
// which retains only the entities that sort first. It returns false if the search has failed.
func (s *search) consider(found *topK, l *matcher, e *entity.Entity, end entity.End, eseq entity.Seq) bool {
	seq := end.Seq
	if eseq != 0 {
		seq = eseq
	}
	if l.isOutranked(found, e, seq) {
		return !s.fail(l.Err()) && !s.fail(s.meter.add(sizeKeys(len(e.JSON))+l.TakeWork()))
	}
	matches, ok := s.evaluate(l, e)
	if !ok || !matches {
		return ok
	}
	s.pos = l.appendPosition(s.pos[:0], e, seq)
	if found.members[end.Seq] {
		return true
	}
	if s.fail(s.meter.retain(found.growth(s.pos))) {
		return false
	}
	found.offer(s.pos, end, eseq)
	return true
}
