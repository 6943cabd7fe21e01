package query

import (
	"encoding/binary"
	"slices"

	"github.com/trellisdb/trellis/query/internal/rankset"
	"github.com/trellisdb/trellis/storage/keys"
)

// This file contains the iterators of the ordinary planner. Unlike the filters of package rankset,
// they move only forward and adapt to the keys that they have read. A restricted search must not
// merge indexes with them, because hidden entities would then affect the order of the operands.

// rankIterator yields the ranks of distinct entities in the default order, and describes its plan.
type rankIterator interface {
	rankset.Iterator
	explain() *Plan
}

// nextBeforeSeek is the maximum number of times that a stream advances its iterator by one key to
// reach a nearby rank before it falls back to a seek.
const nextBeforeSeek = 3

// stream is a [rankIterator] over keys that share a prefix and end with a sequence number. The keys
// are either the index entries for a single value or all entity records of a collection.
type stream struct {
	search *search
	scan   *scan
	kind   string
	index  string
	prefix []byte
	key    []byte
	at     uint64
	gap    float64 // moving average of the rank difference between consecutive keys; zero if unknown
	state  streamState
}

type streamState byte

const (
	unread streamState = iota
	positioned
	exhausted
)

func (s *search) newStream(kind, index string, prefix []byte) *stream {
	return &stream{search: s, kind: kind, index: index, prefix: prefix}
}

// all returns a stream of every entity in the collection.
func (s *search) all() *stream {
	lower, _ := keys.EntityRange(s.view.Partition(), s.req.App, s.storageOf(s.req.From.ID))
	return s.newStream("scan", "", lower)
}

func (r *stream) Seek(rank uint64) (uint64, bool) {
	if r.state == positioned && r.at >= rank {
		return r.at, true
	}
	if r.state == unread {
		r.scan = r.search.scan(r.prefix, keys.Successor(r.prefix))
	}
	for n := 0; r.state == positioned && n < nextBeforeSeek && r.isNear(rank); n++ {
		before := r.at
		if !r.moved(r.search.stepRank(r.scan)) {
			return 0, false
		}
		r.updateGap(float64(r.at - before))
		if r.at >= rank {
			return r.at, true
		}
	}
	if r.state == exhausted {
		return 0, false
	}
	// Each key ends with the bitwise complement of the entity's sequence number. When results are
	// sorted newest first, that complement is the entity's rank.
	r.key = append(r.key[:0], r.prefix...)
	if !r.search.order.oldest {
		r.key = binary.BigEndian.AppendUint64(r.key, rank)
		return r.at, r.moved(r.scan.seek(r.key))
	}
	r.key = binary.BigEndian.AppendUint64(r.key, ^rank)
	next := keys.Successor(r.key)
	return r.at, r.moved(r.scan.seekBefore(next)) && r.at >= rank
}

// isNear reports whether the given rank is likely to be at most nextBeforeSeek keys ahead of the
// iterator.
func (r *stream) isNear(rank uint64) bool {
	return r.gap == 0 || float64(rank-r.at) <= nextBeforeSeek*r.gap
}

// updateGap adds the rank difference of one step to the moving average.
func (r *stream) updateGap(gap float64) {
	if r.gap == 0 {
		r.gap = gap
	}
	r.gap += (gap - r.gap) / 4
}

func (r *stream) moved(ok bool) bool {
	if !ok {
		r.state = exhausted
		return false
	}
	r.state = positioned
	r.at = r.search.order.rank(keys.Tail(r.scan.key()))
	return true
}

// rankList is a [rankIterator] over ranks that have already been collected in memory.
type rankList struct {
	ranks    []uint64 // remaining ranks, in ascending order
	index    string
	size     int // initial number of ranks
	examined int
}

func (l *rankList) Seek(rank uint64) (uint64, bool) {
	n := 0
	if len(l.ranks) > 8 && l.ranks[8] < rank {
		n, _ = slices.BinarySearch(l.ranks, rank)
	} else {
		for n < len(l.ranks) && l.ranks[n] < rank {
			n++
		}
	}
	l.ranks = l.ranks[n:]
	if len(l.ranks) == 0 {
		return 0, false
	}
	return l.ranks[0], true
}

// intersection yields the ranks that appear in all of the "in" iterators and in none of the "out"
// iterators.
//
// It performs a leapfrog join: when an iterator skips past the current rank, the join restarts from
// the first iterator at the new rank. Iterators that skip the most are moved to the front to
// minimize the number of seeks.
type intersection struct {
	included []rankIterator
	excluded []rankIterator

	seekStats []seekStats // seek statistics, parallel to included
}

// seekStats counts the seeks of an iterator and the ranks that those seeks skipped.
type seekStats struct{ seeks, skipped float64 }

// sparser reports whether a has skipped more ranks per seek than b.
func (a seekStats) sparser(b seekStats) bool { return a.skipped*b.seeks > b.skipped*a.seeks }

func (a *intersection) Seek(rank uint64) (uint64, bool) {
	if len(a.seekStats) != len(a.included) {
		a.seekStats = make([]seekStats, len(a.included))
	}
	for {
		at, ok := a.nextCommon(rank)
		if !ok || !a.isExcluded(at) {
			return at, ok
		}
		rank = at + 1
		if rank == 0 {
			return 0, false
		}
	}
}

// nextCommon returns the first rank at or after the given rank that is in every included iterator.
func (a *intersection) nextCommon(rank uint64) (uint64, bool) {
	for i := 0; i < len(a.included); i++ {
		at, ok := a.included[i].Seek(rank)
		if !ok {
			return 0, false
		}
		a.seekStats[i].seeks++
		if at == rank {
			continue
		}
		a.seekStats[i].skipped += float64(at - rank)
		rank = at
		if i == 0 {
			continue
		}
		if a.seekStats[i].sparser(a.seekStats[i-1]) {
			a.included[i], a.included[i-1] = a.included[i-1], a.included[i]
			a.seekStats[i], a.seekStats[i-1] = a.seekStats[i-1], a.seekStats[i]
		}
		i = -1
	}
	return rank, true
}

func (a *intersection) isExcluded(rank uint64) bool {
	for _, r := range a.excluded {
		if at, ok := r.Seek(rank); ok && at == rank {
			return true
		}
	}
	return false
}

// union yields the ranks that are in at least one of its iterators.
type union struct {
	operands  []rankIterator
	heads     []uint64
	exhausted []bool
}

func newUnion(in []rankIterator) *union {
	return &union{operands: in, heads: make([]uint64, len(in)), exhausted: make([]bool, len(in))}
}

func (u *union) Seek(rank uint64) (uint64, bool) {
	best, found := uint64(0), false
	for i, r := range u.operands {
		if u.exhausted[i] {
			continue
		}
		if u.heads[i] == 0 || u.heads[i] < rank {
			at, ok := r.Seek(rank)
			if !ok {
				u.exhausted[i] = true
				continue
			}
			u.heads[i] = at
		}
		if !found || u.heads[i] < best {
			best, found = u.heads[i], true
		}
	}
	return best, found
}
