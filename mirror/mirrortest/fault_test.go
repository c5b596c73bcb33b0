package mirrortest

import (
	"context"
	"errors"
	"io"
	"net/http"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

const zipPath = "/example.com/!hello/@v/v1.0.0.zip"

// fetch requests the zip of hello, and returns as much of the answer as arrived.
func fetch(t *testing.T, ctx context.Context, u *Upstream) (int, http.Header, []byte, error) {
	t.Helper()
	req, err := http.NewRequestWithContext(ctx, "GET", u.URL()+zipPath, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Accept-Encoding", "identity")
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil, nil, err
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	return resp.StatusCode, resp.Header, b, err
}

func TestFaults(t *testing.T) {
	u := start(t)
	m := u.Add(hello)
	size := len(u.Artifact(m, artifact.Zip))
	for _, tt := range []struct {
		name string
		set  func()
		ok   func(code int, h http.Header, b []byte, err error) bool
	}{
		{"tamper", func() { u.Tamper(m, artifact.Zip, func(b []byte) []byte { b[0] ^= 1; return b }) },
			func(code int, _ http.Header, b []byte, err error) bool {
				return err == nil && len(b) == size && b[0] == 'P'^1
			}},
		{"status", func() { u.Status("/example.com/", 503, "down", "Retry-After", "7") },
			func(code int, h http.Header, b []byte, _ error) bool {
				return code == 503 && string(b) == "down" && h.Get("Retry-After") == "7"
			}},
		{"down", func() { u.Down(true) },
			func(_ int, _ http.Header, _ []byte, err error) bool { return errors.Is(err, io.EOF) }},
		{"truncate", func() { u.Truncate(m, artifact.Zip, 10) },
			func(_ int, _ http.Header, b []byte, err error) bool {
				return len(b) == 10 && errors.Is(err, io.ErrUnexpectedEOF)
			}},
		{"length too large", func() { u.WrongLength(m, artifact.Zip, 5) },
			func(_ int, _ http.Header, b []byte, err error) bool {
				return len(b) == size && errors.Is(err, io.ErrUnexpectedEOF)
			}},
		{"length too small", func() { u.WrongLength(m, artifact.Zip, -5) },
			func(_ int, _ http.Header, b []byte, err error) bool { return len(b) == size-5 && err == nil }},
		{"gzip", func() { u.Gzip(m, artifact.Zip) },
			func(_ int, h http.Header, _ []byte, err error) bool {
				return err == nil && h.Get("Content-Encoding") == "gzip"
			}},
		{"html", func() { u.HTML(m, artifact.Zip) },
			func(code int, h http.Header, b []byte, _ error) bool {
				return code == 200 && h.Get("Content-Type") == "text/html; charset=utf-8" && b[0] == '<'
			}},
		{"unsized", func() { u.Unsized(m, artifact.Zip) },
			func(_ int, h http.Header, b []byte, err error) bool {
				return err == nil && len(b) == size && h.Get("Content-Length") == ""
			}},
		{"redirect loop", func() { u.Redirect("/", u.URL()) },
			func(_ int, _ http.Header, _ []byte, err error) bool { return err != nil }},
		{"drip", func() { u.Drip(m, artifact.Zip, 100, time.Microsecond) },
			func(_ int, _ http.Header, b []byte, err error) bool { return len(b) == size && err == nil }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tt.set()
			if code, h, b, err := fetch(t, t.Context(), u); !tt.ok(code, h, b, err) {
				t.Errorf("got %d, %v, %d bytes, %v", code, h, len(b), err)
			}
			u.Heal()
			if code, _, b, err := fetch(t, t.Context(), u); code != 200 || len(b) != size || err != nil {
				t.Errorf("healed: got %d, %d bytes, %v", code, len(b), err)
			}
		})
	}
}

// leaveStalled requests the zip of hello, which stalls after n bytes, or before the header if n is
// negative. It cancels the request a moment after that point, and returns what else has arrived.
func leaveStalled(t *testing.T, u *Upstream, n int) (rest []byte, err error) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	leaveSoon := func() { time.AfterFunc(30*time.Millisecond, cancel) }

	if n < 0 {
		u.Reset()
		go func() {
			if u.Await(ctx, zipPath, 1) == nil {
				leaveSoon()
			}
		}()
		_, _, rest, err = fetch(t, ctx, u)
		return rest, err
	}

	req, err := http.NewRequestWithContext(ctx, "GET", u.URL()+zipPath, nil)
	if err != nil {
		t.Fatal(err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.ReadFull(resp.Body, make([]byte, n)); err != nil {
		t.Fatalf("the %d bytes before the stall: %v", n, err)
	}

	leaveSoon()
	return io.ReadAll(resp.Body)
}

func TestStallEndsByReleaseOrClient(t *testing.T) {
	u := start(t)
	m := u.Add(hello)
	size := len(u.Artifact(m, artifact.Zip))
	for _, after := range []int{-1, 0, 10} {
		u.Stall(m, artifact.Zip, after)
		if rest, err := leaveStalled(t, u, after); len(rest) > 0 || !errors.Is(err, context.Canceled) {
			t.Errorf("stall after %d: %d more bytes, %v; want none, and a cancelled request", after, len(rest), err)
		}

		done := make(chan error, 1)
		u.Reset()
		go func() {
			_, _, b, err := fetch(t, t.Context(), u)
			if err == nil && len(b) != size {
				err = io.ErrShortBuffer
			}
			done <- err
		}()
		if err := u.Await(t.Context(), zipPath, 1); err != nil {
			t.Fatal(err)
		}
		u.Release()
		if err := <-done; err != nil {
			t.Errorf("released after %d: %v", after, err)
		}
	}
}

// Close does not wait for an endless response, and the client sees that it is incomplete.
func TestCloseAbortsEndlessResponse(t *testing.T) {
	u := start(t)
	u.Endless(u.Add(hello), artifact.Zip)
	resp, err := http.Get(u.URL() + zipPath)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()

	u.Close()
	if n, err := io.Copy(io.Discard, resp.Body); err == nil {
		t.Errorf("the body ends after %d bytes without an error, want a broken connection", n)
	}
}
