package resolve

import (
	"time"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/lru"
)

// epochCache is a cache that is invalidated whenever the configuration of private modules changes,
// because that configuration determines each module's source. The epoch counts those changes.
type epochCache[V any] struct {
	lru.Cache[string, epochValue[V]]
	private *private.List
}

// noExpiry is the TTL of a cache entry that stays until it is evicted or deleted.
const noExpiry = 0

// epochValue is a cached value with the [private.List.Epoch] at the time it was cached.
type epochValue[V any] struct {
	value V
	epoch uint64
}

func newEpochCache[V any](entries *private.List, maxBytes int64) epochCache[V] {
	return epochCache[V]{Cache: lru.New[string, epochValue[V]](maxBytes), private: entries}
}

// Get is like [lru.Cache.Get], but ignores values that were cached before the last change to the
// configuration of private modules.
func (c epochCache[V]) Get(key string) (v V, ok bool) {
	s, ok := c.Cache.Get(key)
	if !ok || s.epoch != c.private.Epoch() {
		return v, false
	}
	return s.value, true
}

// Put caches v until ttl passes or the configuration of private modules changes. If v came from a
// network request, the caller must check that this configuration has not changed (see
// [private.List.Epoch]) since the request began.
func (c epochCache[V]) Put(key string, v V, cost int64, ttl time.Duration) {
	c.Cache.Put(key, epochValue[V]{value: v, epoch: c.private.Epoch()}, cost, ttl)
}
