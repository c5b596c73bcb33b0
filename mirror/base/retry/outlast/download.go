package outlast

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
)

// stallTime is how long a download may receive no data before it is restarted.
const stallTime = 15 * time.Second

// silenceCheck is how long a request waits for a response before the user is told that the host is
// unresponsive. Nothing is printed if the host still answers other requests.
const silenceCheck = 7 * time.Second

// Download is like [Host.Do], but also retries if the response stalls. Its progress restarts the
// budgets of ctx; see [stall.WithBudget].
//
// The open function sends the request and returns the response body. It must mark transient errors
// with [retry.Mark], and may be called concurrently. The use function reads the body from the
// beginning on each attempt, and must wrap any read error that it returns.
func (h *Host) Download(ctx context.Context, key string, open func(context.Context) (io.ReadCloser, error),
	use func(io.Reader) error) error {
	return h.Do(ctx, key, func(ctx context.Context) error {
		return h.downloadOnce(ctx, key, open, use)
	})
}

// downloadOnce makes one attempt for [Host.Download].
func (h *Host) downloadOnce(ctx context.Context, key string, open func(context.Context) (io.ReadCloser, error),
	use func(io.Reader) error) error {
	var health *retry.Host
	if h != nil {
		health = h.health
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	silenceTimer := time.AfterFunc(silenceCheck, func() {
		if health.Health(0).State == retry.Silent {
			h.notifyUser("it does not respond to any request")
		}
	})
	discard := func(body io.ReadCloser) { body.Close() }
	body, release, err := retry.Send(ctx, health, key, open, discard)
	silenceTimer.Stop()
	if err != nil {
		return err
	}
	defer release()

	body = stall.WatchBody(ctx, cancel, body, stallTime)
	defer body.Close()
	return use(&retryableBody{body: stall.Reporting(ctx, body), health: health})
}

// retryableBody marks read errors as transient. The caller's own errors, such as disk errors, stay
// unmarked.
type retryableBody struct {
	body   io.Reader
	health *retry.Host
}

func (b *retryableBody) Read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 {
		b.health.Alive()
	}
	if err == nil || err == io.EOF {
		return n, err
	}

	err = fmt.Errorf("the response was interrupted: %v: %w", err, artifact.ErrUnavailable)
	return n, retry.Mark(&statusError{error: err, status: http.StatusOK})
}
