package transfer

import (
	"slices"
	"sync"

	"github.com/trellisdb/trellis/internal/fairshare"
)

// exportSlots limits concurrent streamed exports. A client decides how long its export lasts by
// reading slowly, so the shares of the pool are not enough: a few organizations could keep every
// slot. An organization without an export therefore takes a slot from a client that has several.
// exportSlots is safe for concurrent use.
type exportSlots struct {
	pool *fairshare.Pool
	mu   struct {
		sync.Mutex
		held []*exportSlot // oldest first; excludes displaced slots
	}
}

// exportSlot identifies the client of a streamed export.
type exportSlot struct {
	organization, site fairshare.Client
	abort              func() // stops the export and releases the slot; nil until the export has started
}

// take acquires a slot and reports whether it succeeded. It may abort another export, and then
// waits until that export has stopped.
func (e *exportSlots) take(s *exportSlot) bool {
	e.mu.Lock()
	if !e.pool.Take(s.organization, 1) {
		i := e.displaceable(s)
		if i < 0 {
			e.mu.Unlock()
			return false
		}
		defer e.mu.held[i].abort() // It runs after the mutex is unlocked, because it calls release.
		e.mu.held = slices.Delete(e.mu.held, i, i+1)
		e.pool.Overdraw(s.organization, 1) // No other request can take the slot that abort releases.
	}
	e.mu.held = append(e.mu.held, s)
	e.mu.Unlock()
	return true
}

// displaceable returns the index of the export that must give way to s, or -1 if there is none.
// That is the newest export of the organization or site that exceeds the count of s by the most.
// The difference must be at least two, so that two clients cannot abort each other in turn. The
// caller must hold the mutex.
func (e *exportSlots) displaceable(s *exportSlot) int {
	counts := map[fairshare.Client]int{}
	for _, held := range e.mu.held {
		counts[held.organization]++
		counts[held.site]++
	}
	if counts[s.organization] > 0 {
		return -1
	}
	found, most := -1, 1
	for i, held := range slices.Backward(e.mu.held) {
		n := counts[held.organization]
		if held.site != s.site {
			n = max(n, counts[held.site]) - counts[s.site]
		}
		if n > most && held.abort != nil {
			found, most = i, n
		}
	}
	return found
}

// started makes the export of s displaceable.
func (e *exportSlots) started(s *exportSlot, abort func()) {
	e.mu.Lock()
	defer e.mu.Unlock()
	s.abort = abort
}

// release returns a slot. It must be called once for each successful call of take.
func (e *exportSlots) release(s *exportSlot) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.mu.held = slices.DeleteFunc(e.mu.held, func(held *exportSlot) bool { return held == s })
	e.pool.Release(s.organization, 1)
}
