package directory

import (
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/auth"
)

// weightPerEntry limits the total weight of a cache, relative to its maximum number of entries. A
// weight approximates an entry's memory use, in the units that auth.Size returns.
const weightPerEntry = 50

// weightOf returns the cache weight of an entry that holds the given number of bytes of
// variable-length data. Weights are scaled so that a cache for 10,000 entries holds about 32 MB.
// Entries smaller than 1 KiB have zero weight and do not count toward the weight limit.
func weightOf(bytes int) int { return bytes >> 10 * 16 }

// textWeight returns the cache weight of the text of permissions, which auth.Size underestimates.
func textWeight(permissions []string) (weight int) {
	for _, text := range permissions {
		weight += len(text) / 64
	}
	return weight
}

// principalWeight returns the cache weight of a principal. The weight depends on the principal's
// size, because a user's name and email address can be very long.
func principalWeight(p *auth.Principal) int {
	weight := weightOf(len(p.Username) + len(p.Email) + len(p.Name) + len(p.Token) + idBytes*(len(p.Organizations)+len(p.Restricted)))
	if p.Key != nil {
		weight += p.Key.Size
	}
	return weight
}

// idBytes is the size of an entity.ID, in bytes.
const idBytes = 16

// cache stores a bounded number of values, each with the version at which it was read. A value is
// valid only while that version is current. It is an interface because every package that can reach
// a generic type compiles its methods again.
type cache[K comparable, V any] interface {
	get(k K) (value V, version uint64, ok bool)
	put(k K, v V, version uint64)
	putWeighted(k K, v V, version uint64, weight int)
}

// mapCache implements [cache].
type mapCache[K comparable, V any] struct {
	max int
	mu  struct {
		sync.RWMutex
		entries map[K]cached[V]
		weight  int // total weight of all entries
	}
}

type cached[V any] struct {
	version uint64
	value   V
	weight  int
}

func newCache[K comparable, V any](max int) *mapCache[K, V] {
	c := &mapCache[K, V]{max: max}
	c.mu.entries = make(map[K]cached[V])
	return c
}

// get returns the cached value for k and the version at which it was read.
func (c *mapCache[K, V]) get(k K) (value V, version uint64, ok bool) {
	c.mu.RLock()
	defer c.mu.RUnlock()
	e, ok := c.mu.entries[k]
	return e.value, e.version, ok
}

// put stores a value, and evicts another entry if the cache is full. The caller must read the
// version before opening the view from which it reads the value. This order ensures that a
// concurrent change can at worst invalidate the entry early, and never makes a stale entry appear
// valid.
func (c *mapCache[K, V]) put(k K, v V, version uint64) { c.putWeighted(k, v, version, 0) }

// putWeighted is like put but for values that vary in size. It evicts random entries until the new
// entry fits within both the count limit and the weight limit.
func (c *mapCache[K, V]) putWeighted(k K, v V, version uint64, weight int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.weight += weight - c.mu.entries[k].weight
	delete(c.mu.entries, k)
	for victim, e := range c.mu.entries {
		full := len(c.mu.entries) >= c.max
		if !full && c.mu.weight <= c.max*weightPerEntry {
			break
		}
		if full || e.weight > 0 {
			c.mu.weight -= e.weight
			delete(c.mu.entries, victim)
		}
	}
	c.mu.entries[k] = cached[V]{version, v, weight}
}
