package query

import (
	"cmp"
	"container/heap"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// edges executes a query over the entities that are connected to an entity.
func (s *search) edges() {
	from, ok := s.firstRank()
	if !s.order.isDefault() {
		from, ok = 0, true
	}
	if !ok {
		return
	}
	defer s.explain(func() *Plan {
		plan := filtered(&Plan{Kind: "connections", Examined: s.meter.examined}, conditionOf(s.req.Query) != nil)
		if s.order.isDefault() {
			return plan
		}
		return parentPlan("sort", plan)
	})
	if s.req.Limit == 0 {
		return
	}
	var found *topK
	if !s.order.isDefault() {
		found = s.newTopK()
	}
	s.eachTarget(from, func(part *collectionState, edge *edgeHead, e *entity.Entity) bool {
		if part.condition == nil && !s.order.explicit {
			return s.emit(edge.far.Collection, e, edge.eseq, NoDistance)
		}
		l := s.matcher(edge.far.Collection)
		if l == nil {
			return s.err == nil
		}
		if found != nil {
			return s.consider(found, l, e, edge.far, edge.eseq)
		}
		matches, ok := s.evaluate(l, e)
		if !ok || !matches {
			return ok
		}
		return s.emit(edge.far.Collection, e, edge.eseq, l.distance)
	})
	if found != nil && s.err == nil {
		s.emitItems(found.sorted())
	}
}

// eachTarget calls visit for each connected entity until visit returns false. It follows the edges
// in the default order, starting at the given position. An entity that is connected by several
// edges is visited only once, for its newest edge. Deleted and hidden entities are skipped, as are
// collections in which no entity can match. The callback must not retain the entity.
func (s *search) eachTarget(from uint64, visit func(part *collectionState, edge *edgeHead, e *entity.Entity) bool) {
	r := s.req.Edges
	stream := s.newEdgeStream(from)
	for edge := stream.next(); edge != nil; edge = stream.next() {
		c := edge.far.Collection
		if r.Only != 0 && c != r.Only {
			continue
		}
		part := s.collectionState(c)
		if s.err != nil {
			return
		}
		if part == nil || part.hidesAll() || !stream.isNewest(edge) {
			continue
		}
		e, found := s.getReadable(edge.far)
		if s.err != nil {
			return
		}
		if found && !visit(part, edge, &e) {
			return
		}
	}
}

// edgeHead is the next unread edge for one verb (connection type).
type edgeHead struct {
	verb entity.VerbID
	rank uint64
	eseq entity.Seq
	far  entity.End
}

// edgeStream merges an entity's edges for several verbs in sequence number order. It keeps the next
// edge of each verb in a heap, and shares one iterator between all verbs.
type edgeStream struct {
	search  *search
	verbs   []entity.VerbID
	heads   []edgeHead
	last    edgeHead // edge most recently returned by next
	started bool
	scan    *scan
	at      entity.VerbID // verb of the edge at which the iterator is positioned; 0 if the iterator is not positioned
}

func (s *search) newEdgeStream(from uint64) *edgeStream {
	r := s.req.Edges
	st := &edgeStream{search: s, verbs: slices.Clone(r.Verbs)}
	slices.Sort(st.verbs)
	st.verbs = slices.Compact(st.verbs)
	if len(st.verbs) == 1 {
		st.scan = s.scan(keys.EdgeRange(s.view.Partition(), s.req.App, r.Direction, r.Near, st.verbs[0]))
	} else {
		st.scan = s.scan(keys.EdgesRange(s.view.Partition(), s.req.App, r.Direction, r.Near))
	}
	for _, verb := range st.verbs {
		if head, ok := st.seek(verb, from); ok {
			st.heads = append(st.heads, head)
		}
	}
	st.at = 0
	if len(st.verbs) == 1 {
		st.at = st.verbs[0]
	}
	heap.Init(st)
	return st
}

// Len, Less, Swap, Push and Pop implement [heap.Interface].
func (st *edgeStream) Len() int           { return len(st.heads) }
func (st *edgeStream) Less(i, j int) bool { return st.heads[i].rank < st.heads[j].rank }
func (st *edgeStream) Swap(i, j int)      { st.heads[i], st.heads[j] = st.heads[j], st.heads[i] }
func (st *edgeStream) Push(x any)         { st.heads = append(st.heads, x.(edgeHead)) }
func (st *edgeStream) Pop() any {
	last := st.heads[len(st.heads)-1]
	st.heads = st.heads[:len(st.heads)-1]
	return last
}

// seek returns the first edge that has the given verb and at least the given rank.
func (st *edgeStream) seek(verb entity.VerbID, from uint64) (edgeHead, bool) {
	s, r := st.search, st.search.req.Edges
	eseq := s.order.seq(from)
	st.at = 0
	var ok bool
	if s.order.oldest {
		// Find the oldest edge whose sequence number is at least eseq. Edges are stored newest
		// first, so that edge is the last one before the key for eseq-1.
		if eseq == 0 {
			eseq = 1
		}
		s.key = keys.AppendEdgeFrom(s.key[:0], s.view.Partition(), s.req.App, r.Direction, r.Near, verb, eseq-1)
		ok = st.scan.seekBefore(s.key)
	} else {
		s.key = keys.AppendEdgeFrom(s.key[:0], s.view.Partition(), s.req.App, r.Direction, r.Near, verb, eseq)
		ok = st.scan.seek(s.key)
	}
	if !ok {
		return edgeHead{}, false
	}
	return st.head(verb)
}

// head returns the edge at the iterator's position, or false if that edge belongs to a different
// verb.
func (st *edgeStream) head(verb entity.VerbID) (edgeHead, bool) {
	_, _, at, eseq, far, ok := keys.DecodeEdge(st.scan.key())
	if !ok {
		st.search.fail(fault.New(fault.Corrupt, "partition %d: malformed edge key %x", st.search.view.Partition(), st.scan.key()))
		return edgeHead{}, false
	}
	st.at = verb
	return edgeHead{verb: verb, rank: st.search.order.rank(eseq), eseq: eseq, far: far}, at == verb
}

// next returns the next edge, or nil after the last edge. The result is valid until the next call.
func (st *edgeStream) next() *edgeHead {
	if st.started && len(st.heads) > 0 {
		head, ok := st.advance()
		if ok {
			st.heads[0] = head
			heap.Fix(st, 0)
		} else {
			heap.Pop(st)
		}
	}
	st.started = true
	if len(st.heads) == 0 || st.search.err != nil {
		return nil
	}
	st.last = st.heads[0]
	return &st.last
}

// advance returns the next edge that has the same verb as the edge at the root of the heap.
func (st *edgeStream) advance() (edgeHead, bool) {
	root := &st.heads[0]
	if st.at != root.verb {
		if root.rank == ^uint64(0) {
			return edgeHead{}, false
		}
		return st.seek(root.verb, root.rank+1)
	}
	ok := false
	if st.search.order.oldest {
		ok = st.scan.prev()
	} else {
		ok = st.scan.next()
	}
	if !ok {
		return edgeHead{}, false
	}
	return st.head(root.verb)
}

// isNewest reports whether edge is the newest edge that connects its two entities with one of the
// requested verbs. Returning an entity only for its newest edge avoids duplicates without having to
// track the entities on earlier pages.
func (st *edgeStream) isNewest(edge *edgeHead) bool {
	s, r := st.search, st.search.req.Edges
	if len(st.verbs) == 1 {
		return true
	}
	source, target := r.Near, edge.far
	if r.Direction == keys.Inbound {
		source, target = target, source
	}
	for _, verb := range st.verbs {
		if verb == edge.verb {
			continue
		}
		var val [8]byte
		s.key = keys.AppendConnected(s.key[:0], s.view.Partition(), s.req.App, source, verb, target)
		raw, ok, err := s.view.Get(val[:0], s.key)
		if s.fail(err) || s.fail(s.meter.add(1)) {
			return false
		}
		if !ok {
			continue
		}
		other, ok := keys.DecodeSeq(raw)
		if !ok {
			s.fail(fault.New(fault.Corrupt, "partition %d: malformed value for edge key %x", s.view.Partition(), s.key))
			return false
		}
		if cmp.Less(edge.eseq, other) {
			return false
		}
	}
	return true
}
