package outlast

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/retry"
)

const window = retry.DefaultWindow

// newHost returns a Host that has answered before, and the lines that it says.
func newHost(t *testing.T, probe func(context.Context) error) (*Host, chan string) {
	said := make(chan string, 100)
	h := Config{Window: window, Say: func(line string) { said <- line }}.Host("the host", probe)
	t.Cleanup(h.Close)
	h.Reached()
	return h, said
}

func refused() error { return retry.MarkTransport(syscall.ECONNREFUSED) }

func answer(status int, header ...string) func() error {
	return func() error {
		h := http.Header{}
		for i := 0; i < len(header); i += 2 {
			h.Set(header[i], header[i+1])
		}
		return MarkStatus(errors.New(http.StatusText(status)), status, h)
	}
}

// failing returns a request that fails for a time.
func failing(lasts time.Duration, fault func() error) func(context.Context) error {
	end := time.Now().Add(lasts)
	return func(context.Context) error {
		if time.Now().Before(end) {
			return fault()
		}
		return nil
	}
}

func TestPassingFaults(t *testing.T) {
	for name, c := range map[string]struct {
		fault func() error
		lasts time.Duration
		lines int
	}{
		"one failure":         {answer(500), time.Millisecond, 0},
		"one 503 of a node":   {answer(503, "Retry-After", "5"), time.Millisecond, 0},
		"a restart":           {refused, 30 * time.Second, 1},
		"a balancer":          {answer(502), 30 * time.Second, 1},
		"a node that starts":  {answer(503, "Retry-After", "5"), 30 * time.Second, 1},
		"a limit of requests": {answer(429, "Retry-After", "20"), 20 * time.Second, 1},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, said := newHost(t, nil)
			send, results := failing(c.lasts, c.fault), make(chan error)
			jobs := max(1, 16*c.lines)
			for i := range jobs {
				go func() { results <- h.Do(t.Context(), fmt.Sprint(i), send) }()
			}

			for range jobs {
				if err := <-results; err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}
			if len(said) != c.lines || c.lines > 0 && !strings.HasPrefix(<-said, "waiting up to 35s for the host: ") {
				t.Errorf("%s: want %d lines about the wait", name, c.lines)
			}
		})
	}
}

func TestOutageCostsOneWindow(t *testing.T) {
	for name, c := range map[string]struct {
		fault  func() error
		stored bool // the host answers other requests
		limit  time.Duration
	}{
		"no connection":           {refused, false, window + time.Second},
		"an old node":             {answer(503, "Retry-After", "5"), true, window},
		"a proxy with some files": {answer(500), true, window + 10*time.Second},
		"a node that has waited":  {answer(503, retry.AgeHeader, "36"), true, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			h, _ := newHost(t, nil)
			start := time.Now()
			for i := range 50 {
				if h.Do(t.Context(), fmt.Sprint(i), failing(time.Hour, c.fault)) == nil {
					t.Fatalf("%s: no error", name)
				}
				if c.stored && h.Do(t.Context(), "stored", failing(0, nil)) != nil {
					t.Fatalf("%s: a good file has failed", name)
				}
			}

			if took := time.Since(start); took > c.limit {
				t.Errorf("%s: 50 requests took %v, want at most %v", name, took, c.limit)
			}
			if err := h.Do(t.Context(), "good", failing(0, nil)); err != nil {
				t.Errorf("%s: after the outage: %v", name, err)
			}
		})
	}
}

func TestWrongAddressCostsNoWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := Config{Window: window, Say: func(line string) { t.Error(line) }}.Host("the host", nil)
		start := time.Now()
		err := h.Do(t.Context(), "", failing(time.Hour, refused))
		if !errors.Is(err, syscall.ECONNREFUSED) || time.Since(start) > time.Second/2 {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}

func TestInterruptEndsAWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, _ := newHost(t, nil)
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(5*time.Second, cancel)

		start := time.Now()
		err := h.Do(ctx, "", failing(time.Hour, refused))
		if err != context.Canceled || time.Since(start) != 5*time.Second {
			t.Errorf("after %v: %v", time.Since(start), err)
		}
	})
}

func hang(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

type hangingBody struct{ ctx context.Context }

func (b hangingBody) Read([]byte) (int, error) { return 0, hang(b.ctx) }

func TestDownloadAsksAgain(t *testing.T) {
	for name, first := range map[string]func(context.Context) (io.Reader, error){
		"a stalled header": func(ctx context.Context) (io.Reader, error) { return nil, hang(ctx) },
		"a stalled body":   func(ctx context.Context) (io.Reader, error) { return hangingBody{ctx}, nil },
		"a cut body":       func(context.Context) (io.Reader, error) { return iotest.ErrReader(io.ErrUnexpectedEOF), nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			h, _ := newHost(t, func(context.Context) error { return nil })
			var calls atomic.Int32
			open := func(ctx context.Context) (io.ReadCloser, error) {
				if calls.Add(1) > 1 {
					return io.NopCloser(strings.NewReader("whole")), nil
				}
				r, err := first(ctx)
				return io.NopCloser(r), err
			}

			var got []byte
			start := time.Now()
			err := h.Download(t.Context(), "", open, func(r io.Reader) (err error) {
				got, err = io.ReadAll(r)
				return err
			})
			if err != nil || string(got) != "whole" || time.Since(start) > 20*time.Second {
				t.Errorf("%s: after %v: %q, %v", name, time.Since(start), got, err)
			}
		})
	}
}

func TestDownloadFromSilentHostEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, said := newHost(t, hang)
		start := time.Now()
		err := h.Download(t.Context(), "", func(ctx context.Context) (io.ReadCloser, error) { return nil, hang(ctx) }, nil)
		if err == nil || time.Since(start) > window+time.Second || len(said) != 1 {
			t.Errorf("after %v and %d lines: %v", time.Since(start), len(said), err)
		}
	})
}
