package rig

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/upstream"
)

// SourceFault spoils the requests whose URL contains a text.
type SourceFault struct {
	Match  string
	Delay  time.Duration
	Status int
	Err    error
}

// HealthBench is a mirror with a real upstream list, on a fake network and clock. It holds v1.0.0
// of example.com/lib, and has listed v1.1.0 too, but lacks its go.mod.
type HealthBench struct {
	*Bench
	Rig    *Rig
	Window time.Duration

	mu     sync.Mutex
	faults []SourceFault // guarded by mu
}

const (
	LibList  = "/example.com/lib/@v/list"
	LibHeld  = "v1.0.0\n"
	LibWhole = "v1.0.0\nv1.1.0\n"
	Forever  = 24 * time.Hour
)

// RunHealthTest runs a scenario with and without retries.
func RunHealthTest(t *testing.T, name, goproxy string, scenario func(*testing.T, *HealthBench)) {
	for _, window := range []time.Duration{0, retry.DefaultWindow} {
		RunInBubble(t, fmt.Sprint(name, ", window ", window), func(t *testing.T) {
			b := &HealthBench{Rig: NewSources(t), Window: window}
			b.Release("lib", "v1.0.0")
			b.Release("lib", "v1.1.0")
			b.Release("new", "v1.0.0")

			list, err := upstream.Parse(goproxy, upstream.Config{Transport: b, RetryFor: window})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(list.Close)

			b.Bench = NewBench(t, nil, fetchtest.NewMemIndex(), func(c *Setup) {
				c.Checksums, c.Upstream, c.Health, c.NoLookAhead = b.Rig.Sums, list, list.Health, true
				c.Retry.Window = window
				list.UseCatalog(c.Index)
			})
			b.WantStatus("/example.com/lib/@v/v1.0.0.mod", 200)
			b.WantStatus("/example.com/lib/@v/v1.0.0.zip", 200)
			b.Want(LibList, 200, LibWhole)
			Unstore(b.Index, LibAt("v1.1.0"))

			scenario(t, b)
		})
	}
}

func (b *HealthBench) Release(name, version string) {
	b.Rig.Add(fmt.Sprintf("example.com/%s@%s\n-- go.mod --\nmodule example.com/%[1]s\n", name, version))
}

func (b *HealthBench) SetFaults(faults ...SourceFault) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faults = faults
}

func (b *HealthBench) RoundTrip(r *http.Request) (*http.Response, error) {
	b.mu.Lock()
	faults := b.faults
	b.mu.Unlock()

	for _, f := range faults {
		switch {
		case !strings.Contains(r.URL.String(), f.Match):
		case !task.Sleep(r.Context(), f.Delay):
			return nil, r.Context().Err()
		case f.Err != nil:
			return nil, f.Err
		case f.Status != 0:
			return &http.Response{StatusCode: f.Status, Body: http.NoBody}, nil
		}
	}

	w := httptest.NewRecorder()
	b.Rig.Up.ServeHTTP(w, r)
	return w.Result(), nil
}

func (b *HealthBench) WantStatus(path string, want int) {
	b.T.Helper()
	w := httptest.NewRecorder()
	b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	if w.Code != want {
		b.T.Errorf("GET %s = %d %q, want %d", path, w.Code, w.Body, want)
	}
}

func (b *HealthBench) WantListWithin(limit time.Duration, want string) {
	b.T.Helper()
	start := time.Now()
	b.Want(LibList, 200, want)
	if took := time.Since(start); took > limit {
		b.T.Errorf("the list took %v, want at most %v", took, limit)
	}
}
