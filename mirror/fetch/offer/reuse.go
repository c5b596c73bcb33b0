package offer

import (
	"bytes"
	"time"

	"modmirror/mirror/base/lru"
)

// Some results, such as a filtered version list, require checking every version of a module. They
// are cached for modules with at least manyVersions versions.
//
// A cached result is invalidated immediately when the rules, the stored versions or the upstream's
// answer change, or when a waiver expires. Other changes take up to reuseFor to appear: a version
// reaches its minimum age, or another request looks up its commit or age. Requests for a specific
// version are always checked afresh.
const (
	manyVersions = 200
	reuseFor     = 5 * time.Second
)

// state identifies the rules and the stored versions from which a result was computed. The cached
// result is valid only while the state stays the same.
type state struct {
	rulesEpoch  uint64 // increases when the rules change
	moduleEpoch uint64 // increases when the module's manifests or listing change
	// nextWaiverEnd is the Unix time at which the next waiver expires. It is set only for results
	// that depend on the rules.
	nextWaiverEnd int64
}

func (f *Filter) stateOf(path string) state {
	return state{rulesEpoch: f.config.Guard.Epoch(), moduleEpoch: f.config.Resolver.Index.ModuleEpoch(path)}
}

// inputs holds everything that a cached result depends on.
type inputs struct {
	key   string // the module path, and the options of the request
	state state
	// answer is the upstream's list or @latest from which the result was computed, if any.
	answer []byte
}

// resultCache caches one kind of result. Requests share the values, so they must not change them.
type resultCache[V any] struct{ cache *lru.Cache[string, result[V]] }

type result[V any] struct {
	value  V
	state  state
	answer []byte
}

func newResultCache[V any]() resultCache[V] {
	const maxBytes = 8 << 20
	return resultCache[V]{cache: lru.New[string, result[V]](maxBytes)}
}

func (r resultCache[V]) get(in inputs) (value V, ok bool) {
	known, ok := r.cache.Get(in.key)
	if !ok || known.state != in.state || !bytes.Equal(known.answer, in.answer) {
		return value, false
	}
	return known.value, true
}

// put caches a value of the given size in bytes. It does nothing if the module has fewer than
// manyVersions versions, because the value is then cheap to compute again.
func (r resultCache[V]) put(in inputs, value V, size, versions int) {
	if versions >= manyVersions {
		entry := result[V]{value: value, state: in.state, answer: in.answer}
		r.cache.Put(in.key, entry, int64(size+cap(in.answer)), reuseFor)
	}
}
