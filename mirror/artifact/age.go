package artifact

import (
	"context"
	"sync/atomic"
	"time"
)

// An answer about a missing version or a branch lags at most 5 seconds behind the git repository.
// The source may cache it for SourceLag, and the mirror for another MirrorLag.
const (
	SourceLag = 4 * time.Second
	MirrorLag = time.Second
)

type ageKey struct{}

// WithAge returns a context for one request to a source that may answer from a cache. After the
// request, trueAt returns the time at which the answer was known to be current. That is the time
// passed to [NoteAge], or the current time if the source did not call it.
func WithAge(ctx context.Context) (_ context.Context, trueAt func() time.Time) {
	noted := new(atomic.Pointer[time.Time])
	return context.WithValue(ctx, ageKey{}, noted), func() time.Time {
		if at := noted.Load(); at != nil {
			return *at
		}
		return time.Now()
	}
}

// NoteAge lets a source with a cache tell its caller when the answer was current.
func NoteAge(ctx context.Context, at time.Time) {
	if noted, ok := ctx.Value(ageKey{}).(*atomic.Pointer[time.Time]); ok {
		noted.Store(&at)
	}
}
