// Package browse reads stored module zips for people: files, packages, documentation and source.
//
// A zip is hostile input. The package runs nothing of it and needs no toolchain. Every function
// has limits on its input, and says in its result what it left out.
//
// The package knows nothing of rights. A caller gets the zip from the guard for each request and
// passes it to [Library.Open]. Cached results depend only on the zip, never on the reader.
//
// Below it, package diff compares two zips, and package index is a node's index for search and
// dependents.
package browse

import (
	"fmt"
	"io"

	"golang.org/x/mod/module"
	"golang.org/x/sync/singleflight"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// Library caches results that are computed from zips. It is safe for concurrent use.
type Library struct {
	cache   *lru.Cache[string, any]
	shared  singleflight.Group
	parsing task.Semaphore // lock; held while a large package is parsed, which can take 300 MB
}

// NewLibrary returns a Library that caches at most maxBytes.
func NewLibrary(maxBytes int64) *Library {
	return &Library{cache: lru.New[string, any](maxBytes), parsing: make(task.Semaphore, 1)}
}

// Open returns a view of the verified zip of mv, which r reads. The view is valid as long as r is.
// Open sets [Module.Turn] to turn, and calls it if the zip's directory is not cached.
// The error may match [ErrDirectory].
func (l *Library) Open(mv module.Version, ref artifact.Ref, r io.ReaderAt, turn Turn) (*Module, error) {
	m := &Module{Version: mv, Turn: turn, library: l, key: ref.Digest.String() + " " + mv.String(), zip: r}
	var err error
	m.files, err = cached(m, "files", func() ([]File, int, error) { return readDirectory(mv, r, ref.Size) })
	if err != nil {
		return nil, fmt.Errorf("read the zip of %s: %w", mv, err)
	}
	return m, nil
}

// cached returns the result of compute for this zip and key. Concurrent callers share one call,
// which runs on the goroutine of the first. compute also returns the size of its result in bytes.
func cached[T any](m *Module, key string, compute func() (T, int, error)) (T, error) {
	l := m.library
	key = m.key + " " + key
	work := func() (_ any, err error) {
		if v, ok := l.cache.Get(key); ok {
			return v, nil
		}

		defer recoverAs(&err)
		v, size, err := compute()
		if err == nil {
			l.cache.Put(key, v, int64(size), 0)
		}
		return v, err
	}

	// A caller without m.Turn may hold a turn already. It must not join a call that waits for one,
	// so the two kinds of caller use different keys.
	v, err, _ := l.shared.Do(fmt.Sprint(m.Turn != nil, key), func() (any, error) {
		if _, ok := l.cache.Get(key); ok || m.Turn == nil {
			return work()
		}

		done, err := m.Turn()
		if err != nil {
			return nil, err
		}
		defer done()
		return work()
	})

	result, _ := v.(T)
	return result, err
}

// recoverAs turns a panic into an error. Packages go/doc and go/printer expect valid syntax trees.
func recoverAs(err *error) {
	if p := recover(); p != nil {
		*err = fmt.Errorf("%w: %v", ErrSyntax, p)
	}
}

// Cached returns the result of compute, and keeps it in the library's cache. The result must depend
// only on the zip and on key. compute also returns the size of its result in bytes.
func Cached[T any](m *Module, key string, compute func() (T, int, error)) (T, error) {
	return cached(m, "caller "+key, compute)
}
