package offer

import (
	"bytes"
	"time"

	"modmirror/mirror/base/lru"
)

// Some results, such as a filtered version list, require checking every version of a module, so they
// are cached.
//
// A cached result is invalidated immediately when the rules, the stored versions or the upstream's
// answer change, when a waiver expires, or when the guard learns the commit or age of a version. The
// end of a cooldown appears when the result expires. Requests for a specific version are always
// checked afresh.
const (
	reuseFor     = time.Second
	manyVersions = 200
	reuseManyFor = 5 * time.Second // for a module with manyVersions
)

// state identifies the rules and the stored versions from which a result was computed. The cached
// result is valid only while the state stays the same.
type state struct {
	rulesEpoch  uint64 // increases when the rules change
	moduleEpoch uint64 // increases when the module's manifests or listing change

	// These fields are set only for results that depend on the rules.
	learned       uint64 // see [guard.Module.Learned]
	nextWaiverEnd int64  // the Unix time at which the next waiver expires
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
	now    time.Time // on the clock of the rules, which can step; zero if the result needs no clock
}

// resultCache caches one kind of result. Requests share the values, so they must not change them.
type resultCache[V any] struct{ cache lru.Cache[string, result[V]] }

type result[V any] struct {
	value  V
	state  state
	answer []byte
	at     time.Time
}

func newResultCache[V any]() resultCache[V] {
	const maxBytes = 8 << 20
	return resultCache[V]{cache: lru.New[string, result[V]](maxBytes)}
}

func (r resultCache[V]) get(in inputs) (value V, ok bool) {
	known, ok := r.cache.Get(in.key)
	clockStepped := in.now.Sub(known.at).Abs() > reuseManyFor
	if !ok || clockStepped || known.state != in.state || !bytes.Equal(known.answer, in.answer) {
		return value, false
	}
	return known.value, true
}

// put caches a value of the given size in bytes, for a module with the given number of versions.
func (r resultCache[V]) put(in inputs, value V, size, versions int) {
	ttl := reuseFor
	if versions >= manyVersions {
		ttl = reuseManyFor
	}

	entry := result[V]{value: value, state: in.state, answer: in.answer, at: in.now}
	r.cache.Put(in.key, entry, int64(size+cap(in.answer)), ttl)
}
