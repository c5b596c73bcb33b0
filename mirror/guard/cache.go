package guard

import (
	"hash/maphash"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
)

// versionCache is a 4 MiB LRU cache of small values, keyed by module version.
type versionCache[V any] struct {
	lru.Cache[module.Version, V]
	added *[256]atomic.Uint32 // counts the new keys, by a hash of the module path
}

func newVersionCache[V any]() versionCache[V] {
	return versionCache[V]{lru.New[module.Version, V](4 << 20), new([256]atomic.Uint32)}
}

var pathSeed = maphash.MakeSeed()

// additions returns a counter that increases when a version of the module is added.
func (m versionCache[V]) additions(path string) *atomic.Uint32 {
	return &m.added[uint8(maphash.String(pathSeed, path))]
}

func (m versionCache[V]) put(mv module.Version, v V) {
	// Copy the strings. They are substrings of the HTTP request line and would keep all of it
	// alive.
	mv.Path, mv.Version = strings.Clone(mv.Path), strings.Clone(mv.Version)

	const noExpiry = 0
	_, existed := m.Get(mv)
	m.Put(mv, v, int64(len(mv.Path)+len(mv.Version)), noExpiry)
	if !existed {
		m.additions(mv.Path).Add(1)
	}
}

// moduleCache caches a value computed from all versions of a module, keyed by module path. Without
// it, checking every version of a module would take quadratic time.
type moduleCache[V any] struct {
	lru.Cache[string, moduleValue[V]]
}

// moduleValue is a cached value. It records [Guard.Epoch] and [Catalog.ModuleEpoch] from before the
// value was computed, so that stale entries can be detected.
type moduleValue[V any] struct {
	value              V
	epoch, moduleEpoch uint64
}

func newModuleCache[V any]() moduleCache[V] {
	return moduleCache[V]{lru.New[string, moduleValue[V]](32 << 20)}
}

// get returns the value for path, which is m.path or another name for the same module. It calls
// read only if no value is cached, or if the value was already stale when the request took its
// snapshot m. A request thus reads the module's versions only once, even while "modmirror import"
// keeps adding more.
func (c moduleCache[V]) get(m Module, path string, read func() (v V, versions int, err error)) (V, error) {
	const versionCost = 128 // estimated memory per version, in bytes

	moduleEpoch := m.moduleEpoch
	if path != m.path {
		moduleEpoch = m.guard.config.Catalog.ModuleEpoch(path)
	}
	if known, ok := c.Get(path); ok && known.epoch >= m.epoch && known.moduleEpoch >= moduleEpoch {
		return known.value, nil
	}

	v, versions, err := read()
	if err != nil {
		return v, err
	}

	entry := moduleValue[V]{value: v, epoch: m.epoch, moduleEpoch: moduleEpoch}
	c.Put(path, entry, int64(versions)*versionCost, time.Minute)
	return v, nil
}

// cachedResult records that a search of a module's other versions found no reason to refuse a
// version. The search looks either for a refused version with the same commit, or for a version
// that fixes a vulnerability.
type cachedResult struct {
	epoch uint64 // the result of Guard.Epoch when the search began
	// expires is when the cached result expires, or zero if it does not.
	expires time.Time
	// coversZip is true if the result is valid for zip requests as well as for metadata requests.
	// It is ignored if the result does not expire.
	coversZip bool
	// onlyGraph is true if the search applied only the rules of [Module.ForGraph].
	onlyGraph bool
}

// covers reports whether the cached result is still valid for q. The caller must also compare
// c.epoch with [Guard.Epoch], in case the rules have changed.
func (c cachedResult) covers(q Question) bool {
	if c.expires.IsZero() {
		return true
	}
	return (c.coversZip || !q.Zip) && time.Now().Before(c.expires)
}
