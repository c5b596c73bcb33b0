package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
)

// repeat asks for a list as the mirror does for a client.
func repeat(t *testing.T, l *List, path string) (time.Duration, error) {
	start := time.Now()
	err := retry.Loop{Window: retry.DefaultWindow}.Do(t.Context(), func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, 75*time.Second)
		defer cancel()
		_, err := l.Versions(ctx, path)
		return err
	})
	return time.Since(start), err
}

func TestSilentUpstreamEndsTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hosts{says: map[string]any{}}
		l := parse(t, "https://a.example", Config{Transport: h, RetryFor: retry.DefaultWindow})

		if took, err := repeat(t, l, "example.com/first"); !errors.Is(err, artifact.ErrSilent) || took > 36*time.Second {
			t.Fatalf("after %v: %v", took, err)
		}
		if l.Health("", 0).Err() == nil {
			t.Error("the list is not silent, so this node stays the owner of fetches")
		}
		if took, err := repeat(t, l, "example.com/second"); !errors.Is(err, artifact.ErrSilent) || took > 3*time.Second {
			t.Errorf("the second request fails after %v: %v", took, err)
		}

		h.set("a.example", 200)
		time.Sleep(time.Minute)
		if took, err := repeat(t, l, "example.com/third"); err != nil || took > 0 {
			t.Errorf("after the outage, a request takes %v: %v", took, err)
		}
	})
}

func TestEntryThatIsDownEndsNoWaitForAnother(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := &hosts{says: map[string]any{"a.example": 200, "b.example": syscall.ECONNREFUSED}}
		l := parse(t, "https://b.example|https://a.example|https://b.example", Config{Transport: h, RetryFor: retry.DefaultWindow})
		for i := range 60 {
			h.set("a.example", 200+i%2*303)
			_, _ = l.Versions(t.Context(), fmt.Sprint("example.com/m", i))
			time.Sleep(time.Second)
		}

		time.AfterFunc(5*time.Second, func() { h.set("a.example", 200) })
		if _, err := repeat(t, l, "example.com/m"); err != nil {
			t.Error(err)
		}
	})
}

// A centre that has waited for its own source is not asked again, and still counts as healthy.
func TestCentreThatHasWaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		asked := 0
		transport := roundTrip(func(r *http.Request) (*http.Response, error) {
			asked++
			resp := &http.Response{StatusCode: 200, ContentLength: -1, Body: io.NopCloser(strings.NewReader(""))}
			if strings.Contains(r.URL.Path, "down") {
				resp.StatusCode, resp.Header = 503, http.Header{retry.AgeHeader: {"36"}, "Retry-After": {"5"}}
			}
			return resp, nil
		})
		l, _, err := OpenCentre("https://centre.example", func() string { return "t" }, nil, Config{Transport: transport, RetryFor: retry.DefaultWindow})
		if err != nil {
			t.Fatal(err)
		}

		for i := range 10 {
			if took, err := repeat(t, l, fmt.Sprint("example.com/down", i)); err == nil || took > 0 {
				t.Errorf("after %v: %v", took, err)
			}
		}
		if took, err := repeat(t, l, "example.com/up"); err != nil || took > 0 || asked != 11 {
			t.Errorf("another module takes %v, and the centre got %d requests: %v", took, asked, err)
		}
	})
}

func TestBodyThatBeginsLate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := parse(t, "https://a.example", Config{RetryFor: retry.DefaultWindow, Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
			return &http.Response{StatusCode: 200, Header: http.Header{}, ContentLength: 1, Body: &dripping{r.Context(), 1, 20 * time.Second, 1}}, nil
		})})
		// The body is one zero byte, which is found invalid only once it has arrived.
		if took, err := repeat(t, l, "example.com/m"); !artifact.IsInvalidReply(err) || took > 36*time.Second {
			t.Errorf("after %v: %v", took, err)
		}
	})
}
