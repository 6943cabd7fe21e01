// Package bytecache implements an LRU cache that is limited by the total size of its values.
package bytecache

import (
	"math"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

// Cache holds the most recently used values. It is safe for concurrent use.
type Cache[K comparable, V any] struct {
	limit int

	mu struct {
		sync.Mutex
		entries simplelru.LRUCache[K, entry[V]]
		bytes   int
	}
}

type entry[V any] struct {
	value V
	size  int
}

// New returns an empty cache with a limit in bytes.
func New[K comparable, V any](limit int) *Cache[K, V] {
	c := &Cache[K, V]{limit: limit}
	// NewLRU fails only if its size is not positive.
	c.mu.entries, _ = simplelru.NewLRU(math.MaxInt, func(_ K, e entry[V]) { c.mu.bytes -= e.size })
	return c
}

// Get returns the value of a key and marks it as recently used. It returns false if the key is
// missing.
func (c *Cache[K, V]) Get(key K) (V, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.mu.entries.Get(key)
	return e.value, ok
}

// Add stores a value of the given size in bytes, and evicts other values until the cache is within
// its limit. It keeps the new value even if that value exceeds the limit by itself.
func (c *Cache[K, V]) Add(key K, value V, size int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.entries.Remove(key)
	c.mu.entries.Add(key, entry[V]{value, size})
	c.mu.bytes += size
	for c.mu.bytes > c.limit && c.mu.entries.Len() > 1 {
		c.mu.entries.RemoveOldest()
	}
}

// Clear removes all values.
func (c *Cache[K, V]) Clear() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.entries.Purge()
}

// Bytes returns the total size of the values.
func (c *Cache[K, V]) Bytes() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.mu.bytes
}

// Limit returns the limit that was passed to [New].
func (c *Cache[K, V]) Limit() int { return c.limit }
