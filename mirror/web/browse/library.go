// Package browse extracts files, packages, documentation and source code from module zips for
// display.
//
// Zips are untrusted input. The package executes none of their code and needs no Go toolchain.
// Every function limits its input, and lists any omissions in its result.
//
// The package does no access control. For each request, the caller obtains the zip through package
// guard and passes it to [Library.Open]. Cached results depend only on the zip, never on the user.
//
// Subpackage diff compares two zips. Subpackage index implements search and finds dependents.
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
	cache   lru.Cache[string, any]
	flights singleflight.Group
	// parsing ensures that only one large package is parsed at a time, since each can take 300 MB.
	parsing task.Semaphore
}

// NewLibrary returns a Library that caches at most maxBytes.
func NewLibrary(maxBytes int64) *Library {
	return &Library{cache: lru.New[string, any](maxBytes), parsing: make(task.Semaphore, 1)}
}

// Open returns a view of mv's verified zip, which it reads from r. The view is valid as long as r
// is. The error may match [ErrDirectory].
//
// The turn function limits concurrent work, and may be nil; see [Module.Turn]. Open calls it before
// reading the zip's list of files, unless that list is cached.
func (l *Library) Open(mv module.Version, ref artifact.Ref, r io.ReaderAt, turn Turn) (*Module, error) {
	m := &Module{Version: mv, Turn: turn, library: l, key: ref.Digest.String() + " " + mv.String(), zip: r}
	var err error
	m.files, err = cached(m, "files", func() ([]File, int, error) { return readDirectory(mv, r, ref.Size) })
	if err != nil {
		return nil, fmt.Errorf("read the zip of %s: %w", mv, err)
	}
	return m, nil
}

// Key returns a string that identifies the zip of m, for use as a cache key.
func (m *Module) Key() string { return m.key }

// cached returns the result of compute for this zip and key. Concurrent callers share one call,
// which runs on the first caller's goroutine. compute also returns the size of its result in bytes.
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

	// Callers with and without a Turn function use different singleflight keys. A caller without
	// the function may already hold one of the limited slots for expensive work. If it waited for
	// another caller that in turn waits for that slot, the two would deadlock.
	v, err, _ := l.flights.Do(fmt.Sprint(m.Turn != nil, key), func() (any, error) {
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

// recoverAs turns a panic into an error. Packages go/doc and go/printer can panic on invalid syntax
// trees.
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
