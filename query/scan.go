package query

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// minSkipCharge is the number of skipped keys from which a scan charges them. It hides the steps
	// that the storage iterator takes even if no key is deleted.
	minSkipCharge = 32
	// maxSkipCharge is the maximum number of skipped keys that are charged for one move. A client
	// cannot force a compaction, so a query must be able to cross a few gaps of any length.
	maxSkipCharge = 1 << 16
	// After denseMoves moves without a charge, a scan checks for skipped keys only at every
	// skipCheckInterval moves and at its end, because the check costs a fifth of a move.
	denseMoves, skipCheckInterval = 256, 8
)

// scan is a storage iterator that charges the keys it examines to the search. A positioning method
// returns false at the end of the range or on an error, which is recorded in the search.
type scan struct {
	search   *search
	lower    []byte
	iterator *storage.Iterator
	keys     int        // number of keys examined, including deleted keys
	skipped  int        // value of [storage.Iterator.Skipped] at the last charge
	moves    int        // number of moves since then
	seq      entity.Seq // entity that [search.getFrom] read last; 0 if none
}

// scan opens an iterator over [lower, upper). The iterator is closed when the search is closed.
func (s *search) scan(lower, upper []byte) *scan {
	c := &scan{search: s, lower: lower}
	if s.err != nil {
		return c
	}
	it, err := s.view.Scan(lower, upper)
	if err != nil {
		s.fail(err)
		return c
	}
	c.iterator = it
	s.open = append(s.open, c)
	return c
}

// setBounds reuses the iterator for a different key range.
func (c *scan) setBounds(lower, upper []byte) {
	if c.iterator != nil {
		c.iterator.SetBounds(lower, upper)
	}
}

// examined returns the number of keys examined, or 0 if c is nil.
func (c *scan) examined() int {
	if c == nil {
		return 0
	}
	return c.keys
}

func (c *scan) first() bool { return c.search.err == nil && c.moved(c.iterator.First()) }
func (c *scan) last() bool  { return c.search.err == nil && c.moved(c.iterator.Last()) }
func (c *scan) next() bool  { return c.search.err == nil && c.moved(c.iterator.Next()) }
func (c *scan) prev() bool  { return c.search.err == nil && c.moved(c.iterator.Prev()) }

// seek moves to the first key at or after key.
func (c *scan) seek(key []byte) bool { return c.search.err == nil && c.moved(c.iterator.SeekGE(key)) }

// seekBefore moves to the last key before key.
func (c *scan) seekBefore(key []byte) bool {
	return c.search.err == nil && c.moved(c.iterator.SeekLT(key))
}

// key returns the current key, which is valid until the iterator moves.
func (c *scan) key() []byte { return c.iterator.Key() }

// value returns the current value, which is valid until the iterator moves.
func (c *scan) value() []byte { return c.iterator.Value() }

// moved charges a move of the iterator and the deleted keys that it skipped. Any move can skip many
// keys, even one that finds nothing.
func (c *scan) moved(ok bool) bool {
	skipped := 0
	c.moves++
	if !ok || c.moves < denseMoves || c.moves%skipCheckInterval == 0 {
		if total := c.iterator.Skipped(); total-c.skipped >= minSkipCharge {
			skipped = min(total-c.skipped, maxSkipCharge)
			c.skipped = total
			c.moves = 0
		}
	}
	c.keys += skipped
	if ok {
		c.keys++
	} else if c.search.fail(c.iterator.Err()) {
		return false
	}
	return !c.search.fail(c.search.meter.add(1+skipped)) && ok
}

func (c *scan) close() error {
	if c.iterator == nil {
		return nil
	}
	err := c.iterator.Close()
	c.iterator = nil
	return err
}
