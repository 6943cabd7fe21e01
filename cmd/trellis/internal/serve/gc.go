package serve

import (
	"fmt"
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
	// gcInterval is the time between updates of the memory limit.
	gcInterval = 250 * time.Millisecond
	// minHugePageBudget is the smallest memory budget, in bytes, for which huge pages are requested.
	minHugePageBudget = 2 << 30
)

// gcPolicy configures the garbage collector. The runtime's memory limit starts at floor, and rises
// toward ceiling only as the live heap grows. Otherwise, garbage would fill the whole budget.
type gcPolicy struct {
	percent        int
	floor, ceiling int64 // bytes
	caches         int64 // maximum size of the storage caches on the heap, in bytes
	process        int64 // limit for the memory inside and outside the runtime, in bytes; 0 for none
}

// newGCPolicy returns the policy for a node whose block cache and memtables use up to cacheBytes.
func newGCPolicy(budget server.MemoryBudget, cacheBytes int64, inHeap bool) gcPolicy {
	p := gcPolicy{percent: gcPercent, floor: baseHeapBytes, ceiling: budget.Bytes}
	switch {
	case inHeap:
		p.percent = gcPercentWithCaches
		p.floor = baseHeapBytes + cacheBytes
		p.caches = cacheBytes
	case !budget.Explicit:
		// The runtime does not count the caches. Keep a usable heap even if --cache-mb is too high.
		p.ceiling = max(budget.Bytes-cacheBytes, budget.Bytes/4)
	}
	if !budget.Explicit {
		// This is 13/16 of the machine or container. The rest is for the binary and the kernel, and
		// for allocations during a collection.
		p.process = budget.Bytes + budget.Bytes/12
	}
	return p
}

// limit returns the memory limit for the given size of the live heap and stacks and of the memory
// outside the runtime, in bytes. The caches need less headroom than other data, because the
// collector does not scan their blocks.
func (p gcPolicy) limit(live, external int64) int64 {
	ceiling := p.ceiling
	if p.process != 0 {
		ceiling = min(ceiling, max(p.process-external, p.process/4))
	}
	cached := min(live, p.caches)
	return min(max(live+(live-cached)/3+cached/8, p.floor), ceiling)
}

// hugePageBytes returns the size of the part of the heap that should use huge pages. The kernel can
// keep a whole huge page resident while the runtime counts most of it as released, so the size is
// at most a quarter of the budget, which is less than the memory that the budget leaves unused.
func (p gcPolicy) hugePageBytes() int64 {
	if p.ceiling < minHugePageBudget {
		return 0
	}
	return min(p.caches, p.ceiling/4)
}

// measureMemory returns the size of the live heap and stacks, and the resident memory that the
// runtime does not manage, such as function instances and C allocations. The latter is 0 on systems
// without /proc.
func measureMemory() (live, external int64) {
	samples := []metrics.Sample{
		{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"},
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"},
	}
	metrics.Read(samples)
	live = int64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
	managed := int64(samples[2].Value.Uint64() - samples[3].Value.Uint64())

	var virtual, resident, fileBacked int64 // pages
	statm, err := os.ReadFile("/proc/self/statm")
	if err == nil {
		_, err = fmt.Sscan(string(statm), &virtual, &resident, &fileBacked)
	}
	if err != nil {
		return live, 0
	}
	return live, max(0, (resident-fileBacked)*int64(os.Getpagesize())-managed)
}

// tuneGC applies the policy until stop is called. The GOGC environment variable takes precedence.
func tuneGC(p gcPolicy) (stop func()) {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(p.percent)
	}
	current := p.limit(0, 0)
	original := debug.SetMemoryLimit(current)
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(gcInterval)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-done:
				return
			}
			if next := p.limit(measureMemory()); next != current {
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
