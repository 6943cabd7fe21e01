package storage

import (
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	probeTick    = 10 * time.Millisecond
	probeSyncs   = 2 // writeFile syncs the file and its directory
	probeSamples = 3
)

// diskProbe measures the disk's latency with a small write whose size does not depend on the load.
// It is safe for concurrent use.
type diskProbe struct {
	mu struct {
		sync.Mutex
		samples []time.Duration // oldest first
	}
}

// DiskLatency returns the median duration of a sync in the last three calls of
// [Generations.Advance], or 0 if there was none. It excludes most of the time for which the process
// was paused or waited for a CPU.
func (s *Store) DiskLatency() time.Duration {
	p := &s.probe
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.mu.samples) == 0 {
		return 0
	}
	return slices.Sorted(slices.Values(p.mu.samples))[(len(p.mu.samples)-1)/2]
}

// writeFile calls [writeFile] and records its latency.
func (p *diskProbe) writeFile(fs FS, path string, content []byte) error {
	start := time.Now()
	done := make(chan error, 1)
	go func() { done <- writeFile(fs, path, content) }()
	// A delay of the whole process also delays this loop, and so adds only one tick to the limit.
	for limit := probeTick; ; limit += probeTick {
		select {
		case err := <-done:
			p.record(min(time.Since(start), limit) / probeSyncs)
			return err
		case <-time.After(probeTick):
			runtime.Gosched() // Wait in the same queue as the write; see [Store.CheckDisk].
		}
	}
}

func (p *diskProbe) record(latency time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.samples = append(p.mu.samples, latency)
	if len(p.mu.samples) > probeSamples {
		p.mu.samples = slices.Delete(p.mu.samples, 0, 1)
	}
}
