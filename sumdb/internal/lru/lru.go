// Package lru is a cache in memory with a limit in bytes.
package lru

import (
	"container/list"
	"sync"
)

// Cache is a map whose entries cost something and whose total cost is bounded: the least recently used entries go first.
type Cache[K comparable, V any] struct {
	max int64

	mu    sync.Mutex
	used  int64               // guarded by mu; never more than max
	items map[K]*list.Element // guarded by mu
	order list.List           // guarded by mu; of *entry[K, V], most recently used first
}

type entry[K comparable, V any] struct {
	key  K
	val  V
	cost int64
}

// EntryCost is about what the bookkeeping of one entry takes in memory.
const EntryCost = 200

// New returns a Cache whose entries cost at most limit.
func New[K comparable, V any](limit int64) *Cache[K, V] {
	return &Cache[K, V]{max: limit, items: make(map[K]*list.Element)}
}

// Get returns the value of k.
func (c *Cache[K, V]) Get(k K) (v V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	e, ok := c.items[k]
	if !ok {
		return v, false
	}
	c.order.MoveToFront(e)
	return e.Value.(*entry[K, V]).val, true
}

// Put sets the value of k, which costs cost and the bookkeeping. A value that alone is too large is not kept.
func (c *Cache[K, V]) Put(k K, v V, cost int64) {
	c.Update(k, v, cost, func(V) bool { return true })
}

// Update is Put, unless k has a value for which replace says no.
func (c *Cache[K, V]) Update(k K, v V, cost int64, replace func(old V) bool) {
	cost += EntryCost
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.items[k]; ok {
		if !replace(e.Value.(*entry[K, V]).val) {
			return
		}
		c.drop(e)
	}
	if cost > c.max {
		return
	}
	c.items[k] = c.order.PushFront(&entry[K, V]{k, v, cost})
	c.used += cost
	for c.used > c.max {
		c.drop(c.order.Back())
	}
}

// Forget removes k.
func (c *Cache[K, V]) Forget(k K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e, ok := c.items[k]; ok {
		c.drop(e)
	}
}

// Size returns the total cost.
func (c *Cache[K, V]) Size() int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.used
}

// Len returns the number of entries.
func (c *Cache[K, V]) Len() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.items)
}

// drop removes e. The caller holds mu.
func (c *Cache[K, V]) drop(e *list.Element) {
	x := c.order.Remove(e).(*entry[K, V])
	delete(c.items, x.key)
	c.used -= x.cost
}
