package rest

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/task"
)

type roundTrip func(*http.Request) (*http.Response, error)

func (f roundTrip) RoundTrip(r *http.Request) (*http.Response, error) { return f(r) }

// paced yields 1 MiB, in reads of step bytes that each take pause.
type paced struct {
	ctx         context.Context
	step, moved int
	pause       time.Duration
}

func (r *paced) Read(p []byte) (int, error) {
	if r.moved >= 1<<20 {
		return 0, io.EOF
	}
	if !task.Sleep(r.ctx, r.pause) {
		return 0, r.ctx.Err()
	}
	r.moved += min(r.step, len(p))
	return min(r.step, len(p)), nil
}

// drain reads r in steps, with a pause after each.
func drain(ctx context.Context, r io.Reader, step int, pause time.Duration) error {
	for p := make([]byte, step); ; {
		if _, err := r.Read(p); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if !task.Sleep(ctx, pause) {
			return ctx.Err()
		}
	}
}

func TestStall(t *testing.T) {
	for _, c := range []struct {
		name           string
		step           int
		server, caller time.Duration // for each step
		want           error
	}{
		{"slow but steady server", 4096, time.Second, 0, nil},
		{"trickling server", 100, time.Second, 0, ErrStalled},
		{"silent server", 4096, time.Hour, 0, ErrStalled},
		{"slow caller", 4096, time.Millisecond, time.Hour, nil},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				tr := &transport{stall: 30 * time.Second, next: roundTrip(func(r *http.Request) (*http.Response, error) {
					resp := &http.Response{StatusCode: 200, Body: io.NopCloser(&paced{ctx: r.Context(), step: c.step, pause: c.server})}
					if r.Method == http.MethodPut {
						return resp, drain(r.Context(), r.Body, c.step, c.server)
					}
					return resp, nil
				})}
				source := &paced{ctx: t.Context(), step: c.step, pause: c.caller}
				if _, err := tr.send(httptest.NewRequest(http.MethodPut, "/a", source)); err != c.want {
					t.Errorf("upload: %v, want %v", err, c.want)
				}
				resp, err := tr.send(httptest.NewRequest(http.MethodGet, "/a", nil))
				if err != nil {
					t.Fatal(err)
				}
				defer resp.Body.Close()
				if err := drain(t.Context(), resp.Body, c.step, c.caller); err != c.want {
					t.Errorf("download: %v, want %v", err, c.want)
				}
			})
		})
	}
}

func TestEndlessListIsCut(t *testing.T) {
	tr := &transport{stall: time.Hour, next: roundTrip(func(*http.Request) (*http.Response, error) {
		return &http.Response{StatusCode: 200, Body: io.NopCloser(strings.NewReader(strings.Repeat(" ", maxDocument+1)))}, nil
	})}
	for operation, cut := range map[string]bool{"list": true, "get": false} {
		ctx := context.WithValue(t.Context(), operationKey{}, operation)
		resp, err := tr.send(httptest.NewRequestWithContext(ctx, http.MethodGet, "/b", nil))
		if err != nil {
			t.Fatal(err)
		}
		if _, err := io.Copy(io.Discard, resp.Body); (err != nil) != cut {
			t.Errorf("%s: %v", operation, err)
		}
		resp.Body.Close()
	}
}
