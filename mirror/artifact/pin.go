package artifact

import (
	"context"
	"fmt"
	"sync/atomic"
)

// pin holds the revision that a source has resolved a version to.
type pin struct {
	started atomic.Bool   // a caller has started to resolve the version
	done    chan struct{} // closed when value and err are set
	value   any
	err     error
}

type pinKey struct{}

// WithPin returns a context for fetching the info, go.mod and zip of one version from one source. A
// source whose versions can change, as git tags can, uses [Pinned] to make all three from the same
// revision.
func WithPin(ctx context.Context) context.Context {
	return context.WithValue(ctx, pinKey{}, &pin{done: make(chan struct{})})
}

// Pinned returns the result of resolve. If ctx comes from [WithPin], only the first call runs
// resolve, and all calls get its result.
func Pinned[T any](ctx context.Context, resolve func() (T, error)) (value T, err error) {
	p, ok := ctx.Value(pinKey{}).(*pin)
	if !ok {
		return resolve()
	}

	if !p.started.Swap(true) {
		defer close(p.done)
		// Set an error first, so that the waiting callers get one if resolve panics.
		p.value, p.err = value, ErrUnavailable
		p.value, p.err = resolve()
		return p.value.(T), p.err
	}

	select {
	case <-p.done:
		return p.value.(T), p.err
	case <-ctx.Done():
		return value, fmt.Errorf("%w: %w", context.Cause(ctx), ErrUnavailable)
	}
}
