package artifact

import (
	"context"
	"fmt"
	"io"
	"sync"
)

// Revision is one version at its source. For a private module, all files that it fetches come from
// the same commit, even if the tag moves in between. It is safe for concurrent use.
//
// A Revision may repeat its first failure, so a retry must open the version again.
type Revision interface {
	// Fetch calls accept with an artifact. If accept returns [ErrVerification] or [ErrMalformed],
	// Fetch tries the next source. Its error wraps the error from accept, and matches
	// [io/fs.ErrNotExist] only if the upstream has no such artifact. Fetch must return soon after ctx
	// is done. Unless resume is nil, Fetch may continue a broken download with further calls of accept.
	Fetch(ctx context.Context, k Kind, resume *Resume, accept AcceptFunc) error
}

// AcceptFunc receives the body of an artifact, its size or -1, and the sender's name.
type AcceptFunc = func(body io.Reader, size int64, source string) error

// RevisionFunc is a function that serves as a [Revision].
type RevisionFunc func(ctx context.Context, k Kind, resume *Resume, accept AcceptFunc) error

// Fetch calls f.
func (f RevisionFunc) Fetch(ctx context.Context, k Kind, resume *Resume, accept AcceptFunc) error {
	return f(ctx, k, resume, accept)
}

// Pin holds a choice that a [Revision] makes once for all its files, such as the commit of a tag.
// The zero value is ready to use.
type Pin[T any] struct {
	start sync.Once
	done  chan struct{} // closed when value and err are set
	value T
	err   error
}

// Get returns the result of choose. Only the first call runs it, and the others wait for that result
// until their context is done.
func (p *Pin[T]) Get(ctx context.Context, choose func() (T, error)) (zero T, _ error) {
	isFirst := false
	p.start.Do(func() { p.done, isFirst = make(chan struct{}), true })

	if isFirst {
		defer close(p.done)
		p.err = ErrUnavailable // the waiting callers get this error if choose panics
		p.value, p.err = choose()
		return p.value, p.err
	}

	select {
	case <-p.done:
		return p.value, p.err
	case <-ctx.Done():
		return zero, fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnavailable)
	}
}
