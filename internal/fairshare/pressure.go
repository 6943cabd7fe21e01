package fairshare

import (
	"runtime"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pressureInterval is the minimum time between measurements of the heap.
	pressureInterval = 20 * time.Millisecond
	// recheckInterval is the time after which a full heap is collected again. A node that sheds
	// load allocates little, so it might otherwise not notice that memory has become free.
	recheckInterval = 2 * time.Second
)

// MemoryPressure detects when live data has almost reached the Go memory limit. It measures the
// heap instead of reservations, so it also detects memory that no pool accounts for. It is safe for
// concurrent use.
type MemoryPressure struct {
	budget uint64
	active atomic.Bool

	mu       sync.Mutex
	measured time.Time
	live     uint64    // size of the live heap, which only a collection changes
	changed  time.Time // time at which live was last seen to change
}

// NewMemoryPressure returns a detector for a process with the given memory budget, in bytes. Less
// than half of the budget is never pressure, because the process can still raise its Go memory
// limit.
func NewMemoryPressure(budget int64) *MemoryPressure { return &MemoryPressure{budget: uint64(budget)} }

// Active reports whether the live heap and the stacks exceed 90% of the Go memory limit. While they
// do, a call occasionally waits for a garbage collection. It never waits for other callers.
func (p *MemoryPressure) Active() bool {
	if p.mu.TryLock() {
		defer p.mu.Unlock()
		if time.Since(p.measured) >= pressureInterval && p.measure() && time.Since(p.changed) >= recheckInterval {
			runtime.GC()
			p.changed = time.Now()
			p.measure()
		}
	}
	return p.active.Load()
}

// measure updates p.active and returns its value.
func (p *MemoryPressure) measure() bool {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	live := samples[0].Value.Uint64()
	stacks := samples[1].Value.Uint64()
	limit := samples[2].Value.Uint64()
	p.measured = time.Now()
	if live != p.live {
		p.live, p.changed = live, p.measured
	}
	p.active.Store(live+stacks > max(limit/10*9, p.budget/2))
	return p.active.Load()
}
