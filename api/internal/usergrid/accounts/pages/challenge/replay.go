package challenge

import "sync"

// replayCache tracks the CAPTCHA problems that have already been submitted. When it is full, it
// evicts the oldest entry.
type replayCache struct {
	mu struct {
		sync.Mutex
		expires map[[16]byte]int64 // expiry of each submitted problem, in Unix milliseconds
		order   [][16]byte         // ring buffer of map keys, in insertion order
		oldest  int
		count   int
	}
}

func newReplayCache(max int) *replayCache {
	m := new(replayCache)
	m.mu.expires = make(map[[16]byte]int64)
	m.mu.order = make([][16]byte, max)
	return m
}

// add records id and reports whether it is new.
func (m *replayCache) add(id [16]byte, expires, now int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if _, known := m.mu.expires[id]; known {
		return false
	}
	for m.mu.count > 0 && (m.mu.count == len(m.mu.order) || m.mu.expires[m.mu.order[m.mu.oldest]] <= now) {
		delete(m.mu.expires, m.mu.order[m.mu.oldest])
		m.mu.oldest = (m.mu.oldest + 1) % len(m.mu.order)
		m.mu.count--
	}
	m.mu.order[(m.mu.oldest+m.mu.count)%len(m.mu.order)] = id
	m.mu.count++
	m.mu.expires[id] = expires
	return true
}
