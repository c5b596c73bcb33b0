package lru

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
	"unsafe"

	"pgregory.net/rapid"

	"modmirror/mirror/mirrortest/property"
)

func TestCostIsBounded(t *testing.T) {
	c := New[int, int](10 * EntryCost).(*cache[int, int])
	for i := range 1000 {
		c.Put(i%37, i, int64(i%3)*EntryCost, 0)
		c.Put(i%37, i, int64(i%5)*EntryCost, 0)
		if c.bytes > c.maxBytes || c.bytes < 0 || len(c.byKey) > 10 {
			t.Fatalf("%d: used %d, %d items", i, c.bytes, len(c.byKey))
		}
	}
	c.Put(1, 1, 0, 0)
	c.Put(1, 2, 100*EntryCost, 0)
	if v, ok := c.Get(1); ok {
		t.Errorf("value that is too large: kept %d", v)
	}
}

// A cache keeps the most recently used entries within its limit, and its links never break.
func TestCache(t *testing.T) {
	property.Check(t, func(t *rapid.T) {
		const limit = 4*EntryCost + 100
		c := New[string, int](limit).(*cache[string, int])
		var order []string // used last comes last
		value, cost := map[string]int{}, map[string]int64{}
		use := func(k string) {
			for i, o := range order {
				if o == k {
					order = append(order[:i:i], order[i+1:]...)
					break
				}
			}
			order = append(order, k)
		}
		drop := func(k string) {
			use(k)
			order = order[:len(order)-1]
			delete(value, k)
			delete(cost, k)
		}
		t.Repeat(map[string]func(*rapid.T){
			"put": func(t *rapid.T) {
				k, v, n := fmt.Sprint(rapid.IntRange(0, 7).Draw(t, "key")), rapid.Int().Draw(t, "value"), rapid.Int64Range(0, limit).Draw(t, "cost")
				c.Put(k, v, n, 0)
				drop(k)
				n += 1 + EntryCost
				if n > limit {
					return
				}
				use(k)
				value[k], cost[k] = v, n
				for sum(cost) > limit {
					drop(order[0])
				}
			},
			"get": func(t *rapid.T) {
				k := fmt.Sprint(rapid.IntRange(0, 7).Draw(t, "key"))
				v, ok := c.Get(k)
				if want, held := value[k]; ok != held || v != want {
					t.Fatalf("get(%s) = %d, %v, want %d, %v", k, v, ok, want, held)
				}
				if ok {
					use(k)
				}
			},
			"drop": func(t *rapid.T) {
				k := fmt.Sprint(rapid.IntRange(0, 7).Draw(t, "key"))
				c.Delete(k)
				drop(k)
			},
			"": func(t *rapid.T) {
				if n, b := c.Size(); n != len(value) || b != sum(cost) {
					t.Fatalf("size = %d, %d, want %d, %d", n, b, len(value), sum(cost))
				}
				i := len(order)
				for e := c.root.next; e != &c.root; e = e.next {
					if i--; e.key != order[i] {
						t.Fatalf("order is wrong at %d", i)
					}
				}
				if i != 0 {
					t.Fatalf("%d entries are not linked", i)
				}
			},
		})
	})
}

func sum(m map[string]int64) (n int64) {
	for _, v := range m {
		n += v
	}
	return n
}

func TestCacheExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := New[string, int](1000)
		c.Put("a", 1, 0, time.Second)
		c.Put("b", 2, 0, 0)
		time.Sleep(time.Second - 1)
		if _, ok := c.Get("a"); !ok {
			t.Error("gone too early")
		}
		time.Sleep(time.Nanosecond)
		if _, ok := c.Get("a"); ok {
			t.Error("still there")
		}
		if v, ok := c.Get("b"); !ok || v != 2 {
			t.Error("what does not expire is gone")
		}
		if n, b := c.Size(); n != 1 || b != 1+EntryCost {
			t.Errorf("size = %d, %d", n, b)
		}
	})
}

// Expired entries are removed, also if no caller asks for them again.
func TestCacheDropsExpired(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, use := range map[string]func(Cache[string, int]){
			"put": func(c Cache[string, int]) { c.Put("new", 1, 0, time.Minute) },
			"get": func(c Cache[string, int]) { c.Get("nothing") },
		} {
			c := New[string, int](1 << 20)
			for i := range 100 {
				c.Put(fmt.Sprint(i), i, 0, time.Minute)
			}
			c.Get("0")
			time.Sleep(time.Minute)
			use(c)
			if n, _ := c.Size(); n > 1 {
				t.Errorf("%s: %d entries are kept after their time", name, n)
			}
		}
	})
}

// A key is often a substring of a request line, which may have a query of 30 KB. The cache must not
// keep that line in memory.
func TestCacheOwnsItsKeys(t *testing.T) {
	c := New[string, int](1000).(*cache[string, int])
	line := "GET /key " + strings.Repeat("x", 30<<10)
	key := line[4:8]
	c.Put(key, 1, 0, 0)
	for k, e := range c.byKey {
		if unsafe.StringData(k) == unsafe.StringData(key) || unsafe.StringData(e.key) == unsafe.StringData(key) {
			t.Error("the cache holds on to the whole line")
		}
	}
}
