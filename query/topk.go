package query

import (
	"bytes"
	"container/heap"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// item is a candidate for the page, together with its sort position.
type item struct {
	pos  []byte
	end  entity.End
	eseq entity.Seq
}

// topK retains the smallest items in sort order, up to a limit. It is a max-heap, so the root is
// the next item to be evicted.
type topK struct {
	after []byte // position after which the page starts; nil for the first page
	limit int
	items []item
	// members, if it is not nil, records which entities are in items so that duplicates can be
	// detected. A query plan that can encounter an entity more than once must allocate this map.
	// The map is keyed by sequence number, so all entities must belong to the same collection.
	members map[entity.Seq]bool
}

// newTopK returns an empty topK for the requested page.
func (s *search) newTopK() *topK {
	t := &topK{limit: s.req.Limit}
	if s.after != nil {
		t.after = s.after.raw
	}
	return t
}

// Len, Less, Swap, Push and Pop implement [heap.Interface].
func (t *topK) Len() int           { return len(t.items) }
func (t *topK) Less(i, j int) bool { return bytes.Compare(t.items[i].pos, t.items[j].pos) > 0 }
func (t *topK) Swap(i, j int)      { t.items[i], t.items[j] = t.items[j], t.items[i] }
func (t *topK) Push(x any)         { t.items = append(t.items, x.(item)) }
func (t *topK) Pop() any {
	last := t.items[len(t.items)-1]
	t.items = t.items[:len(t.items)-1]
	return last
}

// full reports whether adding an item would evict another.
func (t *topK) full() bool { return len(t.items) >= t.limit }

// wants reports whether an item with the given sort position would be retained.
func (t *topK) wants(pos []byte) bool {
	if t.after != nil && bytes.Compare(pos, t.after) <= 0 {
		return false
	}
	return !t.full() || bytes.Compare(pos, t.items[0].pos) < 0
}

// growth returns the number of bytes that offer would allocate for an item with the given sort
// position.
func (t *topK) growth(pos []byte) int {
	switch {
	case !t.wants(pos):
		return 0
	case !t.full():
		return itemSize + len(pos)
	}
	return max(0, len(pos)-cap(t.items[0].pos))
}

// offer adds an item if it sorts among the smallest t.limit items offered so far. It copies pos.
func (t *topK) offer(pos []byte, end entity.End, eseq entity.Seq) {
	if !t.wants(pos) {
		return
	}
	if t.members != nil {
		if t.full() {
			delete(t.members, t.items[0].end.Seq)
		}
		t.members[end.Seq] = true
	}
	if !t.full() {
		heap.Push(t, item{pos: bytes.Clone(pos), end: end, eseq: eseq})
		return
	}
	root := &t.items[0]
	root.pos = append(root.pos[:0], pos...)
	root.end = end
	root.eseq = eseq
	heap.Fix(t, 0)
}

// sorted returns the items in sort order. t must not be used afterward.
func (t *topK) sorted() []item {
	slices.SortFunc(t.items, func(a, b item) int { return bytes.Compare(a.pos, b.pos) })
	return t.items
}
