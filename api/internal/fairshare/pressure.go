package fairshare

import (
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// pressureInterval is the minimum time between measurements of the heap.
	pressureInterval = 50 * time.Millisecond
	// pressureDelay is the time for which the heap must stay full. It lets the process raise a
	// memory limit that follows the live heap.
	pressureDelay = 400 * time.Millisecond
)

// MemoryPressure detects when live data has almost reached the Go memory limit. It measures the
// heap instead of reservations, so it also detects memory that no pool accounts for. The zero value
// is ready for use, and a MemoryPressure is safe for concurrent use.
type MemoryPressure struct {
	active atomic.Bool

	mu        sync.Mutex
	measured  time.Time
	fullSince time.Time // zero unless the heap was full at the last measurement
}

// Active reports whether the node should shed load. It does not wait for other callers.
func (p *MemoryPressure) Active() bool {
	if !p.mu.TryLock() {
		return p.active.Load()
	}
	defer p.mu.Unlock()
	if time.Since(p.measured) >= pressureInterval {
		p.measured = time.Now()
		full := heapIsFull()
		if !full {
			p.fullSince = time.Time{}
		} else if p.fullSince.IsZero() {
			p.fullSince = p.measured
		}
		p.active.Store(full && p.measured.Sub(p.fullSince) >= pressureDelay)
	}
	return p.active.Load()
}

// heapIsFull reports whether the live heap and the stacks exceed 90% of the Go memory limit.
func heapIsFull() bool {
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64()+samples[1].Value.Uint64() > samples[2].Value.Uint64()/10*9
}
