package counters

import (
	"slices"
)

// savepoint holds the original values of the in-memory data that may change after [Counters.Save].
type savepoint struct {
	open    bool
	pending int // length of Counters.pending when the savepoint was created
	// recent holds the original values of the last elements of Counters.pending, which AddEntities
	// may modify in place. Flush removes all pending elements, so it first copies the earlier ones
	// here as well.
	recent []entityCountDelta
	noted  []name // counters cached since the savepoint was created
}

// Save creates a savepoint, which must be paired with a savepoint of the batch. The caller must end
// it with [Counters.Keep] or [Counters.Rollback] before committing the batch or calling Forget or
// Reset. Savepoints cannot be nested.
func (n *Counters) Save() {
	s := &n.save
	s.open, s.pending = true, len(n.pending)
	s.recent = append(s.recent[:0], n.pending[max(0, len(n.pending)-coalesceWindow):]...)
}

// Keep releases the savepoint and keeps all changes made since [Counters.Save].
func (n *Counters) Keep() {
	s := &n.save
	clear(s.recent)
	clear(s.noted)
	s.open = false
	s.recent = s.recent[:0]
	s.noted = s.noted[:0]
}

// saveAll copies all pending changes into the savepoint, because Flush is about to remove them.
func (n *Counters) saveAll() {
	if s := &n.save; s.open {
		s.recent = slices.Insert(s.recent, 0, n.pending[:s.pending-len(s.recent)]...)
	}
}

// Rollback reverts all changes made since [Counters.Save].
func (n *Counters) Rollback() {
	s := &n.save
	unchanged := s.pending - len(s.recent)
	clear(n.pending[unchanged:])
	n.pending = append(n.pending[:unchanged], s.recent...)
	for _, counter := range s.noted {
		delete(n.known, counter)
	}
	n.Keep()
}
