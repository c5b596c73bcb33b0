package guard

import (
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
)

// memo is a 4 MiB LRU cache of small values, keyed by module version.
type memo[V any] struct{ *lru.Cache[module.Version, V] }

func newMemo[V any]() memo[V] { return memo[V]{lru.New[module.Version, V](4 << 20)} }

func (m memo[V]) put(mv module.Version, v V) {
	// Copy the strings. They are substrings of the HTTP request line and would keep all of it
	// alive.
	mv.Path, mv.Version = strings.Clone(mv.Path), strings.Clone(mv.Version)
	m.Put(mv, v, int64(len(mv.Path)+len(mv.Version)), 0)
}

// moduleMemo caches a value computed from all versions of a module, keyed by module path. Without
// it, checking every version of a module would take quadratic time.
type moduleMemo[V any] struct {
	*lru.Cache[string, moduleValue[V]]
}

// moduleValue is a cached value. It records [Guard.Epoch] and [Catalog.ModuleEpoch] from before the
// value was computed, so that stale entries can be detected.
type moduleValue[V any] struct {
	value              V
	epoch, moduleEpoch uint64
}

func newModuleMemo[V any]() moduleMemo[V] {
	return moduleMemo[V]{lru.New[string, moduleValue[V]](32 << 20)}
}

// get returns the value for path, which must be one of the module's paths. It calls read only if
// the cached value is missing or older than the snapshot m. A request thus reads the versions only
// once, even while an import keeps adding more.
func (c moduleMemo[V]) get(m Module, path string, read func() (v V, versions int, err error)) (V, error) {
	const versionCost = 128 // estimated memory per version, in bytes

	moduleEpoch := m.moduleEpoch
	if path != m.path {
		moduleEpoch = m.guard.config.Catalog.ModuleEpoch(path)
	}
	if known, ok := c.Get(path); ok && known.epoch >= m.epoch && known.moduleEpoch >= moduleEpoch {
		return known.value, nil
	}

	v, versions, err := read()
	if err == nil {
		c.Put(path, moduleValue[V]{v, m.epoch, moduleEpoch}, int64(versions)*versionCost, time.Minute)
	}
	return v, err
}
