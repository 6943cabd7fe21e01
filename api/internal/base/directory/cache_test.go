package directory

import "testing"

func TestCacheIsLimitedByWeight(t *testing.T) {
	const maxCacheWeight = 100 * weightPerEntry
	c := newCache[int, int](100)
	c.put(-1, 0, 0)
	for i := range 50 {
		c.putWeighted(i%20, i, 0, maxCacheWeight/4)
	}
	if _, _, ok := c.get(-1); !ok || len(c.mu.entries) != 5 || c.mu.weight != maxCacheWeight {
		t.Errorf("cache has %d entries of weight %d", len(c.mu.entries), c.mu.weight)
	}
}
