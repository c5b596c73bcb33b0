package resolve

import (
	"time"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/lru"
)

// epochCache is a cache of answers that forgets them when the private entries change, because the
// entries decide which source answers for a module.
type epochCache[V any] struct {
	*lru.Cache[string, stamped[V]]
	entries *private.List
}

type stamped[V any] struct {
	value V
	epoch uint64
}

func newEpochCache[V any](entries *private.List, maxBytes int64) epochCache[V] {
	return epochCache[V]{lru.New[string, stamped[V]](maxBytes), entries}
}

// Get is [lru.Cache.Get] for the values of the current epoch.
func (c epochCache[V]) Get(key string) (v V, ok bool) {
	s, ok := c.Cache.Get(key)
	if !ok || s.epoch != c.entries.Epoch() {
		return v, false
	}
	return s.value, true
}

// Put is [lru.Cache.Put]. If a source was asked for v, the caller must check that the epoch is
// still that of the request.
func (c epochCache[V]) Put(key string, v V, cost int64, ttl time.Duration) {
	c.Cache.Put(key, stamped[V]{v, c.entries.Epoch()}, cost, ttl)
}
