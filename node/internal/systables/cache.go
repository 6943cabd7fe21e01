package systables

import (
	"errors"
	"sync/atomic"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// tableCache holds a decoded table of the system partition until that partition applies another
// entry. It is safe for concurrent use.
type tableCache[T any] struct {
	latest atomic.Pointer[cachedTable[T]]
}

type cachedTable[T any] struct {
	applied uint64 // applied index of the view from which the table was read
	table   T
}

// get returns the result that read has for a new view. All callers share the result.
func (c *tableCache[T]) get(state *storage.State, read func(*storage.View) (T, error)) (T, error) {
	// The index of the state machine would not suffice, because it advances after the commit.
	applied, indexErr := state.Applied(entity.System)
	if cached := c.latest.Load(); indexErr == nil && cached != nil && cached.applied == applied {
		return cached.table, nil
	}
	view := state.View(entity.System)
	applied, indexErr = view.Applied() // A shared snapshot can be older than the index above.
	table, err := read(view)
	if err := errors.Join(err, view.Close()); err != nil {
		return table, err
	}
	if indexErr == nil {
		c.latest.Store(&cachedTable[T]{applied, table})
	}
	return table, nil
}
