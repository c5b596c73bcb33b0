package outlast

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/retry"
)

// stallTime is how long a body may pause before it is asked for again.
const stallTime = 15 * time.Second

// silenceCheck is how long a request waits for an answer before it checks whether the host is silent.
const silenceCheck = 7 * time.Second

var errStalled = fmt.Errorf("no data for %v", stallTime)

// Download is [Host.Do] for a download, which it also repeats if the answer stalls.
//
// open returns the body of a good answer, or an error that is marked if it is transient. It may run
// several times at once. use reads the body from its start in each attempt, and must wrap the errors
// of the reader.
func (h *Host) Download(ctx context.Context, key string, open func(context.Context) (io.ReadCloser, error),
	use func(io.Reader) error) error {
	var health *retry.Host
	if h != nil {
		health = h.health
	}

	return h.Do(ctx, key, func(ctx context.Context) error {
		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)

		check := time.AfterFunc(silenceCheck, func() {
			if !health.Silent().IsZero() {
				h.say("it answers no request")
			}
		})
		body, release, err := retry.Send(ctx, health, key, open, func(late io.ReadCloser) { late.Close() })
		check.Stop()
		if err != nil {
			return err
		}
		defer release()
		defer body.Close()

		watch := bounded.NewWatchdog(stallTime, 1, func() { cancel(errStalled) })
		return use(&watchedBody{ctx, watch, body, health})
	})
}

// watchedBody ends a body that stalls, and marks read errors as transient. The caller's own errors,
// such as those of its disk, stay unmarked.
type watchedBody struct {
	ctx    context.Context
	watch  *bounded.Watchdog // cancels ctx
	body   io.Reader
	health *retry.Host
}

func (b *watchedBody) Read(p []byte) (int, error) {
	n, err := b.watch.Read(b.body, p)
	if n > 0 {
		b.health.Alive()
	}
	if err == nil || err == io.EOF {
		return n, err
	}

	if b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	err = fmt.Errorf("the answer broke off: %v: %w", err, artifact.ErrUnavailable)
	return n, retry.Mark(&statusError{err, http.StatusOK})
}
