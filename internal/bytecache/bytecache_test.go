package bytecache

import "testing"

func TestCacheEvictsLeastRecentlyUsedValues(t *testing.T) {
	c := New[string, int](10)
	c.Add("a", 1, 6)
	c.Add("a", 2, 4)
	c.Add("b", 3, 4)
	c.Get("a")
	c.Add("c", 4, 6)
	a, _ := c.Get("a")
	if _, hasB := c.Get("b"); a != 2 || hasB || c.Bytes() != 10 {
		t.Errorf("a is %d, b is cached: %t, size is %d; want 2, false, 10", a, hasB, c.Bytes())
	}
	c.Add("oversized", 5, 11)
	if _, ok := c.Get("oversized"); !ok || c.Bytes() != 11 {
		t.Errorf("the oversized value is cached: %t, size is %d; want true, 11", ok, c.Bytes())
	}
}
