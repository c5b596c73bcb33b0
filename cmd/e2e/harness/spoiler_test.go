package harness

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/poll"
)

// newTestSpoiler returns a Spoiler whose true answer is "body", and a function that asks it and
// describes the result.
func newTestSpoiler(t *testing.T, seed uint64, http2 bool) (*Spoiler, func(context.Context, string) string) {
	s, send := startTestSpoiler(t, seed, http2)
	return s, func(ctx context.Context, path string) string {
		resp, err := send(ctx, path)
		if err != nil {
			return describe(err)
		}
		defer resp.Body.Close()

		body, err := io.ReadAll(resp.Body)
		return strings.Join(strings.Fields(fmt.Sprintln(resp.StatusCode, resp.Header.Get("Retry-After"), string(body), describe(err))), " ")
	}
}

type sender func(ctx context.Context, path string) (*http.Response, error)

func startTestSpoiler(t *testing.T, seed uint64, http2 bool) (*Spoiler, sender) {
	ca, roots := NewAuthority(t, t.TempDir()), x509.NewCertPool()
	roots.AddCert(ca.Cert)
	next := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "body") })
	s := NewSpoiler(t, SpoilerConfig{Next: next, Certificate: ca.Server("server"), Seed: seed})

	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: http2}}
	t.Cleanup(client.CloseIdleConnections)
	return s, func(ctx context.Context, path string) (*http.Response, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, s.URL+path, nil)
		if err != nil {
			return nil, err
		}
		return client.Do(req)
	}
}

func describe(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, syscall.ECONNREFUSED):
		return "refused"
	case errors.Is(err, syscall.ECONNRESET):
		return "reset"
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return "EOF"
	case errors.Is(err, context.Canceled):
		return "cancelled"
	case strings.Contains(err.Error(), "stream error"): // net/http exports no type for it
		return "stream reset"
	}
	return err.Error()
}

func TestSpoilerFaults(t *testing.T) {
	for _, c := range []struct {
		fault Fault
		http2 bool
		want  string
	}{
		{Status429, false, "429 spoiled"},
		{RetryAfter, false, "429 1 spoiled"},
		{Status504, true, "504 spoiled"},
		{ConnectionReset, false, "reset"},
		{BrokenBody, false, "200 bo EOF"},
		{BrokenBody, true, "200 bo EOF"},
		{StreamReset, false, "EOF"},
		{StreamReset, true, "stream reset"},
		{BodyReset, true, "200 bo stream reset"},
		{LateTile, false, "404 404 page not found"},
	} {
		t.Run(string(c.fault), func(t *testing.T) {
			t.Parallel()
			s, get := newTestSpoiler(t, 1, c.http2)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()

			s.SpoilOne(1, c.fault)
			got := get(ctx, "/tile/1")
			if c.fault == BrokenBody && c.http2 {
				// The kernel resets a closed connection that has unread frames. And the server writes
				// frames in the background, so the close can come before the half of the body.
				got = strings.Replace(got, "reset", "EOF", 1)
				got = strings.Replace(got, "200 EOF", "200 bo EOF", 1)
			}
			if got != c.want {
				t.Errorf("the first answer is %q, want %q", got, c.want)
			}
			if got := get(t.Context(), "/tile/2"); got != "200 body" {
				t.Errorf("the second answer is %q, want the true one", got)
			}
		})
	}
}

// A stalled response ends only when the client leaves. The client's patience begins at the stall,
// so a slow machine cannot use it up earlier.
func TestSpoilerStalls(t *testing.T) {
	const patience = 500 * time.Millisecond

	t.Run("before the header", func(t *testing.T) {
		t.Parallel()
		s, get := newTestSpoiler(t, 1, true)
		s.SpoilOne(1, HeaderStall)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		first := make(chan string, 1)
		go func() { first <- get(ctx, "/") }()
		poll.WaitFor(t, "the request", func() bool { requests, _ := s.Counts(); return requests == 1 })
		time.AfterFunc(patience, cancel)

		if got, want := <-first, "cancelled"; got != want {
			t.Errorf("the first answer is %q, want %q", got, want)
		}
		if got := get(t.Context(), "/"); got != "200 body" {
			t.Errorf("the second answer is %q, want the true one", got)
		}
	})

	t.Run("in the body", func(t *testing.T) {
		t.Parallel()
		s, send := startTestSpoiler(t, 1, false)
		s.SpoilOne(1, BodyStall)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		resp, err := send(ctx, "/")
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		half := make([]byte, 2)
		if _, err := io.ReadFull(resp.Body, half); err != nil || resp.StatusCode != 200 || string(half) != "bo" {
			t.Fatalf("the answer begins with %d %q, %v; want 200 and half of the body", resp.StatusCode, half, err)
		}

		time.AfterFunc(patience, cancel)
		if rest, err := io.ReadAll(resp.Body); len(rest) > 0 || !errors.Is(err, context.Canceled) {
			t.Errorf("the answer goes on with %q, %v; want nothing until the client leaves", rest, err)
		}

		second, err := send(t.Context(), "/")
		if err != nil {
			t.Fatal(err)
		}
		defer second.Body.Close()
		if body, err := io.ReadAll(second.Body); err != nil || string(body) != "body" {
			t.Errorf("the second answer is %q, %v; want the true one", body, err)
		}
	})
}

func TestSpoilerRefusesUntilItHeals(t *testing.T) {
	s, get := newTestSpoiler(t, 1, true)
	s.Refuse()
	if got := get(t.Context(), "/"); got != "refused" {
		t.Errorf("after Refuse: %q", got)
	}

	s.Heal()
	if got := get(t.Context(), "/"); got != "200 body" {
		t.Errorf("after Heal: %q", got)
	}
}

func TestSpoilerFollowsItsSeed(t *testing.T) {
	const requests = 500
	failures := func(seed uint64) (failed []int) {
		s, get := newTestSpoiler(t, seed, false)
		s.Spoil(0.1, Status500, LateTile)
		for i := range requests {
			if get(t.Context(), fmt.Sprint("/", i%10)) != "200 body" {
				failed = append(failed, i)
			}
		}

		if asked, spoiled := s.Counts(); asked != requests || spoiled != len(failed) {
			t.Errorf("Counts() = %d, %d, want %d, %d", asked, spoiled, requests, len(failed))
		}
		return failed
	}

	first := failures(1)
	if len(first) < 35 || len(first) > 65 {
		t.Errorf("%d of %d answers are spoiled, want about a tenth", len(first), requests)
	}
	if !slices.Equal(first, failures(1)) || slices.Equal(first, failures(2)) {
		t.Error("the seed does not decide which answers are spoiled")
	}
}
