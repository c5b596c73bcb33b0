// Package lru is an in-memory cache with a limit in bytes and optional expiry.
package lru

import (
	"strings"
	"sync"
	"time"
)

// EntryCost is the approximate memory overhead of one entry and its slot in the map, in bytes.
const EntryCost = 160

// Cache is a map that evicts its least recently used entries when their total cost exceeds a limit.
// The cost of an entry is EntryCost, plus the number of bytes that its value points to, plus the
// length of its key if that is a string.
// A Cache is safe for concurrent use.
//
// It is an interface to save compile time. Go compiles the methods of a generic struct again in each
// package that can reach the struct, even through a private field.
type Cache[K comparable, V any] interface {
	// Get returns the value of key, if it is cached and has not expired.
	Get(key K) (v V, ok bool)

	// Put caches v under key for ttl. cost is the number of bytes that v points to. A zero ttl
	// means no expiry. A value that is larger than the whole cache is not kept.
	Put(key K, v V, cost int64, ttl time.Duration)

	// Update is like Put with no expiry, but overwrites an existing value only if replace returns
	// true.
	Update(key K, v V, cost int64, replace func(old V) bool)

	// Delete removes key.
	Delete(key K)

	// Keys returns the keys for which match returns true.
	Keys(match func(key K) bool) (keys []K)

	// Size returns the number of entries and their total cost.
	Size() (count int, bytes int64)

	// Bytes returns the total cost of the entries.
	Bytes() int64
}

type cache[K comparable, V any] struct {
	maxBytes int64

	mu    sync.Mutex // guards the fields below and the links of the entries
	byKey map[K]*entry[K, V]
	// root is the sentinel of a circular list. root.next is the most recently used entry, and
	// root.prev is the next to be evicted.
	root  entry[K, V]
	bytes int64
}

type entry[K comparable, V any] struct {
	key        K
	value      V
	cost       int64
	expires    time.Time // zero if the entry never expires
	prev, next *entry[K, V]
}

// New returns a Cache whose entries cost at most maxBytes. Inlining it would expose the struct to
// the importers of its callers.
//
//go:noinline
func New[K comparable, V any](maxBytes int64) Cache[K, V] {
	c := &cache[K, V]{maxBytes: maxBytes, byKey: make(map[K]*entry[K, V])}
	c.root.prev, c.root.next = &c.root, &c.root
	return c
}

func (c *cache[K, V]) Get(key K) (v V, ok bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.expire()
	e := c.byKey[key]
	if e == nil {
		return v, false
	}
	if e.expired() {
		c.remove(e)
		return v, false
	}

	if c.root.next != e {
		e.unlink()
		c.pushFront(e)
	}
	return e.value, true
}

func (c *cache[K, V]) Put(key K, v V, cost int64, ttl time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.put(key, v, cost, ttl)
}

func (c *cache[K, V]) Update(key K, v V, cost int64, replace func(old V) bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old := c.byKey[key]; old == nil || replace(old.value) {
		const noExpiry = 0
		c.put(key, v, cost, noExpiry)
	}
}

func (c *cache[K, V]) put(key K, v V, cost int64, ttl time.Duration) {
	if old := c.byKey[key]; old != nil {
		c.remove(old)
	}
	c.expire()

	e := &entry[K, V]{key: key, value: v, cost: cost + EntryCost}
	if s, ok := any(&e.key).(*string); ok {
		// Copy the key. It may be a substring of a long request line, which it would keep in
		// memory.
		*s = strings.Clone(*s)
		e.cost += int64(len(*s))
	}
	if e.cost > c.maxBytes {
		return
	}
	if ttl > 0 {
		e.expires = time.Now().Add(ttl)
	}

	c.byKey[e.key] = e
	c.bytes += e.cost
	c.pushFront(e)
	for c.bytes > c.maxBytes {
		c.remove(c.root.prev)
	}
}

func (c *cache[K, V]) Delete(key K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if e := c.byKey[key]; e != nil {
		c.remove(e)
	}
}

func (c *cache[K, V]) Keys(match func(key K) bool) (keys []K) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for key := range c.byKey {
		if match(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

func (c *cache[K, V]) Size() (count int, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byKey), c.bytes
}

func (c *cache[K, V]) Bytes() int64 {
	_, bytes := c.Size()
	return bytes
}

// expire removes expired entries from the least recently used end of the list. The sentinel c.root
// never expires, so the loop stops when the list is empty.
func (c *cache[K, V]) expire() {
	for c.root.prev.expired() {
		c.remove(c.root.prev)
	}
}

func (c *cache[K, V]) remove(e *entry[K, V]) {
	e.unlink()
	delete(c.byKey, e.key)
	c.bytes -= e.cost
}

func (c *cache[K, V]) pushFront(e *entry[K, V]) {
	e.prev, e.next = &c.root, c.root.next
	e.prev.next, e.next.prev = e, e
}

func (e *entry[K, V]) unlink() { e.prev.next, e.next.prev = e.next, e.prev }

func (e *entry[K, V]) expired() bool { return !e.expires.IsZero() && !time.Now().Before(e.expires) }
