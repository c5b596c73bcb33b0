package offer

import (
	"bytes"
	"time"

	"modmirror/mirror/base/lru"
)

// A filtered list, and some other results, need a check of each version of a module. For a module
// with many versions, later requests reuse these results.
//
// A change of the rules, of the stored versions or of the source's answer shows at once, and so does
// the end of a waiver. The end of a hold, and a commit or an age that another request has looked up,
// show after reuseFor. Requests for a version are always checked.
const (
	manyVersions = 200
	reuseFor     = 5 * time.Second
)

// state identifies the rules and the stored versions when the work on a result began.
type state struct {
	epoch, moduleEpoch uint64
	nextWaiverEnd      int64 // Unix time; only for results that depend on the rules
}

func (f *Filter) stateOf(path string) state {
	return state{epoch: f.config.Guard.Epoch(), moduleEpoch: f.config.Resolver.Index.ModuleEpoch(path)}
}

// inputs are all that a result is made from.
type inputs struct {
	key    string // the module path, and the options of the request
	state  state
	answer []byte // the list or @latest of the source; nil: the result needs none
}

// results caches one kind of result. Requests share the values, so they must not change them.
type results[V any] struct{ cache *lru.Cache[string, result[V]] }

type result[V any] struct {
	value  V
	state  state
	answer []byte
}

func newResults[V any]() results[V] { return results[V]{lru.New[string, result[V]](8 << 20)} }

func (r results[V]) get(in inputs) (value V, ok bool) {
	known, ok := r.cache.Get(in.key)
	if !ok || known.state != in.state || !bytes.Equal(known.answer, in.answer) {
		return value, false
	}
	return known.value, true
}

// put keeps a value of size bytes, if it was made from many versions.
func (r results[V]) put(in inputs, value V, size, versions int) {
	if versions >= manyVersions {
		r.cache.Put(in.key, result[V]{value, in.state, in.answer}, int64(size+cap(in.answer)), reuseFor)
	}
}
