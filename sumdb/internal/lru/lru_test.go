package lru

import "testing"

func TestCostIsBounded(t *testing.T) {
	c := New[int, int](10 * EntryCost)
	for i := range 1000 {
		c.Put(i%37, i, int64(i%3)*EntryCost)
		c.Put(i%37, i, int64(i%5)*EntryCost)
		if c.used > c.max || c.used < 0 || len(c.items) > 10 {
			t.Fatalf("%d: used %d, %d items", i, c.used, len(c.items))
		}
	}
	c.Put(1, 1, 0)
	c.Put(1, 2, 100*EntryCost)
	if v, ok := c.Get(1); ok {
		t.Errorf("value that is too large: kept %d", v)
	}
}
