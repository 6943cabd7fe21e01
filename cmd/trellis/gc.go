package main

import (
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/server"
)

const (
	// gcPercent is the default for GOGC. When the memtables and the block cache are allocated outside
	// the Go heap, the heap is small and the runtime's default would collect too often.
	gcPercent = 200
	// gcPercentWithCaches is used instead of gcPercent when the storage caches are on the Go heap.
	// The caches make the heap larger, so a lower percentage lets about the same amount of garbage
	// accumulate between collections.
	gcPercentWithCaches = 50
	// baseHeapBytes is the heap size, excluding the storage caches, from which collections become
	// more frequent.
	baseHeapBytes = 1 << 30
)

// gcPolicy configures the garbage collector. The runtime's memory limit starts at floor, and rises
// toward ceiling only as the live heap grows. Otherwise, garbage would fill the whole budget.
type gcPolicy struct {
	percent        int
	floor, ceiling int64 // bytes
	caches         int64 // maximum size of the storage caches on the heap, in bytes
}

// newGCPolicy returns the policy for a node whose block cache and memtables use up to cacheBytes.
func newGCPolicy(budget server.MemoryBudget, cacheBytes int64, inHeap bool) gcPolicy {
	p := gcPolicy{percent: gcPercent, floor: baseHeapBytes, ceiling: budget.Bytes}
	switch {
	case inHeap:
		p.percent, p.floor, p.caches = gcPercentWithCaches, baseHeapBytes+cacheBytes, cacheBytes
	case !budget.Explicit:
		// The runtime does not count the caches. Keep a usable heap even if --cache-mb is too high.
		p.ceiling = max(budget.Bytes-cacheBytes, budget.Bytes/4)
	}
	return p
}

// limit returns the memory limit for the given size of the live heap and stacks, in bytes. The
// caches need less headroom than other data, because the collector does not scan their blocks.
func (p gcPolicy) limit(live int64) int64 {
	cached := min(live, p.caches)
	return min(max(live+(live-cached)/3+cached/8, p.floor), p.ceiling)
}

// tuneGC applies the policy until stop is called. The GOGC environment variable takes precedence.
func tuneGC(p gcPolicy) (stop func()) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(p.percent)
	}
	current := p.limit(0)
	original := debug.SetMemoryLimit(current)
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-done:
				return
			}
			metrics.Read(live)
			if next := p.limit(int64(live[0].Value.Uint64() + live[1].Value.Uint64())); next != current {
				current = next
				debug.SetMemoryLimit(next)
			}
		}
	})
	return func() {
		close(done)
		running.Wait()
		debug.SetMemoryLimit(original)
	}
}
