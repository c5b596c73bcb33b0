package s3

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/store/bucket"
)

// A long command outlasts faults that end a single request, and gets each byte once.
func TestPatient(t *testing.T) {
	t.Parallel()
	s, ctx, waits := newServer(t), t.Context(), 0
	store := bucket.Retrying{Store: s.open(t, Config{}), Loop: retry.Loop{Window: retry.DefaultWindow, BeforePause: func(error, int) { waits++ }}}
	data := bytes.Repeat([]byte("0123456789"), 10_000)
	reset := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	cut := func(w http.ResponseWriter, r *http.Request) {
		whole := httptest.NewRecorder()
		s.ServeHTTP(whole, r)
		for name, values := range whole.Header() {
			w.Header()[name] = values
		}
		_, _ = w.Write(data[:len(data)/3])
	}
	check := func(what string, faults []http.HandlerFunc, request func() error) {
		t.Helper()
		waits = 0
		s.next(faults...)
		if err := request(); err != nil || waits == 0 {
			t.Errorf("%s: %v after %d waits", what, err, waits)
		}
	}
	thrice := func(f http.HandlerFunc) []http.HandlerFunc { return slices.Repeat([]http.HandlerFunc{f}, 3) }

	check("put", thrice(answer(503, "SlowDown")), func() error { return store.Put(ctx, "a", bytes.NewReader(data), int64(len(data))) })
	check("stat", thrice(answer(429, "TooManyRequests")), func() error { _, err := store.Stat(ctx, "a"); return err })
	check("list", thrice(answer(502, "BadGateway")), func() error {
		for _, err := range store.List(ctx, "", "") {
			return err
		}
		return errors.New("no object")
	})
	check("get", append([]http.HandlerFunc{cut, cut, cut}, slices.Repeat(thrice(reset), 2)...), func() error {
		body, _, err := store.Get(ctx, "a")
		if err != nil {
			return err
		}
		defer body.Close()
		if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, data) {
			return errors.Join(err, errors.New("other bytes"))
		}
		return nil
	})
	check("delete", thrice(answer(500, "InternalError")), func() error { return store.Delete(ctx, "a") })

	waits = 0
	s.next(answer(403, "AccessDenied"))
	for range 2 { // refused, then missing
		if _, err := store.Stat(ctx, "a"); err == nil || waits > 0 {
			t.Errorf("Stat() = %v after %d waits", err, waits)
		}
	}
}

func TestRetryAfterReachesTheCaller(t *testing.T) {
	s := newServer(t)
	store := s.open(t, Config{})
	s.next(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "600")
		answer(503, "SlowDown")(w, r)
	})

	if _, err := store.Stat(t.Context(), "a"); retry.Of(err) == nil || retry.In(err) == 0 {
		t.Errorf("Stat() = %v, which asks for no pause", err)
	}
}

func TestVersionsInAnotherDialect(t *testing.T) {
	s := newServer(t)
	store := s.open(t, Config{})
	body := func(text string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, text) }
	}

	for _, other := range []http.HandlerFunc{
		body("<ListBucketResult><Name>test</Name><Marker></Marker><IsTruncated>false</IsTruncated></ListBucketResult>"),
		body("<ListBucketResult><Contents><Key>p/a</Key></Contents></ListBucketResult>"),
		answer(400, "InvalidArgument"),
	} {
		s.next(other)
		if _, err := store.Versions(t.Context(), "a"); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("Versions() = %v", err)
		}
	}
	s.Close()
	if _, err := store.Versions(t.Context(), "a"); err == nil || errors.Is(err, errors.ErrUnsupported) {
		t.Errorf("Versions() in an outage = %v", err)
	}
}

func TestWarningOfPlainHTTP(t *testing.T) {
	for endpoint, want := range map[string]bool{"http://s3.example.com": true, "https://s3.example.com": false, "http://127.0.0.1:9000": false} {
		store, err := Open(bucket.Address{Service: bucket.S3, Bucket: "test"}, Config{Endpoint: endpoint, Env: fixedKeys()})
		if err != nil || strings.Contains(store.Warning(), "no TLS") != want {
			t.Errorf("%s: %v, want a warning: %v", endpoint, err, want)
		}
	}
}
