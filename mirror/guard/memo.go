package guard

import (
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
)

// memo caches a small value for each version, in 4 MiB.
type memo[V any] struct{ *lru.Cache[module.Version, V] }

func newMemo[V any]() memo[V] { return memo[V]{lru.New[module.Version, V](4 << 20)} }

func (m memo[V]) put(mv module.Version, v V) {
	// The strings are parts of a request line, and would keep all of it in memory.
	mv.Path, mv.Version = strings.Clone(mv.Path), strings.Clone(mv.Version)
	m.Put(mv, v, int64(len(mv.Path)+len(mv.Version)), 0)
}

// moduleMemo caches a value that is made from all versions of a module, by its path. Without it, a
// check of each version would take quadratic time.
type moduleMemo[V any] struct {
	*lru.Cache[string, moduleValue[V]]
}

// moduleValue is a value with the epochs of the guard and of the module before it was made.
type moduleValue[V any] struct {
	value              V
	epoch, moduleEpoch uint64
}

func newModuleMemo[V any]() moduleMemo[V] {
	return moduleMemo[V]{lru.New[string, moduleValue[V]](32 << 20)}
}

// get returns the value for path, which is one spelling of m. It calls read unless the cached value
// is at least as new as m. So during an import, one request still reads the versions only once.
func (c moduleMemo[V]) get(m Module, path string, read func() (v V, versions int, err error)) (V, error) {
	const versionCost = 128 // approximate bytes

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
