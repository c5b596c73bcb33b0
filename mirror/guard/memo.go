package guard

import (
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/lru"
)

// memo caches a small value for each version, in 4 MiB.
type memo[V any] struct{ *lru.Cache[module.Version, V] }

func newMemo[V any]() memo[V] { return memo[V]{lru.New[module.Version, V](4 << 20)} }

func (m memo[V]) put(mv module.Version, v V) {
	mv.Path, mv.Version = strings.Clone(mv.Path), strings.Clone(mv.Version) // the strings are parts of a request line
	m.Put(mv, v, int64(len(mv.Path)+len(mv.Version)), 0)
}
