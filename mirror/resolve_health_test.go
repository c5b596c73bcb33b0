package mirror

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/upstream"
)

// sourceFault spoils the requests whose URL contains a text.
type sourceFault struct {
	match  string
	delay  time.Duration
	status int
	err    error
}

// healthBench is a mirror with a real upstream list, on a fake network and clock. It holds v1.0.0
// of example.com/lib, and has listed v1.1.0 too, but lacks its go.mod.
type healthBench struct {
	*bench
	rig    *rig
	window time.Duration

	mu     sync.Mutex
	faults []sourceFault // guarded by mu
}

const (
	libList  = "/example.com/lib/@v/list"
	libHeld  = "v1.0.0\n"
	libWhole = "v1.0.0\nv1.1.0\n"
	forever  = 24 * time.Hour
)

// runHealthTest runs a scenario with and without retries.
func runHealthTest(t *testing.T, name, goproxy string, scenario func(*testing.T, *healthBench)) {
	for _, window := range []time.Duration{0, retry.DefaultWindow} {
		runInBubble(t, fmt.Sprint(name, ", window ", window), func(t *testing.T) {
			b := &healthBench{rig: newSources(t), window: window}
			b.release("lib", "v1.0.0")
			b.release("lib", "v1.1.0")
			b.release("new", "v1.0.0")

			list, err := upstream.Parse(goproxy, upstream.Config{Transport: b, RetryFor: window})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(list.Close)

			b.bench = newBench(t, nil, fetchtest.NewMemIndex(), func(c *setup) {
				c.Checksums, c.Upstream, c.Health, c.NoLookAhead = b.rig.sums, list, list.Health, true
				c.Retry.Window = window
				list.UseCatalog(c.Index)
			})
			b.wantStatus("/example.com/lib/@v/v1.0.0.mod", 200)
			b.wantStatus("/example.com/lib/@v/v1.0.0.zip", 200)
			b.want(libList, 200, libWhole)
			unstore(b.index, libAt("v1.1.0"))

			scenario(t, b)
		})
	}
}

func (b *healthBench) release(name, version string) {
	b.rig.add(fmt.Sprintf("example.com/%s@%s\n-- go.mod --\nmodule example.com/%[1]s\n", name, version))
}

func (b *healthBench) setFaults(faults ...sourceFault) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faults = faults
}

func (b *healthBench) RoundTrip(r *http.Request) (*http.Response, error) {
	b.mu.Lock()
	faults := b.faults
	b.mu.Unlock()

	for _, f := range faults {
		switch {
		case !strings.Contains(r.URL.String(), f.match):
		case !task.Sleep(r.Context(), f.delay):
			return nil, r.Context().Err()
		case f.err != nil:
			return nil, f.err
		case f.status != 0:
			return &http.Response{StatusCode: f.status, Body: http.NoBody}, nil
		}
	}

	w := httptest.NewRecorder()
	b.rig.up.ServeHTTP(w, r)
	return w.Result(), nil
}

func (b *healthBench) wantStatus(path string, want int) {
	b.t.Helper()
	w := httptest.NewRecorder()
	b.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
	if w.Code != want {
		b.t.Errorf("GET %s = %d %q, want %d", path, w.Code, w.Body, want)
	}
}

func (b *healthBench) wantListWithin(limit time.Duration, want string) {
	b.t.Helper()
	start := time.Now()
	b.want(libList, 200, want)
	if took := time.Since(start); took > limit {
		b.t.Errorf("the list took %v, want at most %v", took, limit)
	}
}

func TestBrokenModulesAffectNoOther(t *testing.T) {
	for name, fault := range map[string]sourceFault{
		"500":   {match: "/bad", status: 500},
		"reset": {match: "/bad", err: syscall.ECONNRESET},
	} {
		runHealthTest(t, name, "https://a.example", func(t *testing.T, b *healthBench) {
			b.release("lib", "v1.2.0")
			time.Sleep(time.Hour)

			b.setFaults(fault)
			for i := range 10 {
				b.wantStatus(fmt.Sprintf("/example.com/bad%d/@v/v1.0.0.mod", i), 503)
			}

			b.wantListWithin(0, libWhole+"v1.2.0\n")
			b.wantStatus("/example.com/new/@v/v1.0.0.zip", 200)
		})
	}
}

func TestSlowSourceListsNewVersion(t *testing.T) {
	for name, faults := range map[string][]sourceFault{
		"a slow list":              {{match: "/list", delay: 10 * time.Second}},
		"several slow round trips": {{delay: 3 * time.Second}, {match: "/list", delay: 15 * time.Second}},
		"slower than the wait":     {{match: "/list", delay: 18 * time.Second}},
		"slower than a probe":      {{delay: 6 * time.Second}},
	} {
		runHealthTest(t, name, "https://a.example", func(t *testing.T, b *healthBench) {
			b.release("lib", "v1.2.0")
			time.Sleep(time.Hour)

			b.setFaults(faults...)
			b.want(libList, 200, libWhole+"v1.2.0\n")
		})
	}
}

func TestBrokenModuleOfSlowSourceAffectsNoOther(t *testing.T) {
	runHealthTest(t, "2 s for a round trip", "https://a.example", func(t *testing.T, b *healthBench) {
		b.release("lib", "v1.2.0")
		time.Sleep(time.Hour)

		b.setFaults(sourceFault{delay: 2 * time.Second}, sourceFault{match: "/list", delay: 4 * time.Second},
			sourceFault{match: "/bad", status: 500})
		b.wantStatus("/example.com/bad/@v/list", 503)
		b.want(libList, 200, libWhole+"v1.2.0\n")
	})
}

func TestSlowListHidesNothing(t *testing.T) {
	for name, fault := range map[string]sourceFault{
		"slower than the wait": {match: "/list", delay: 18 * time.Second},
		"slower than a probe":  {delay: 6 * time.Second},
	} {
		runHealthTest(t, name, "https://a.example", func(t *testing.T, b *healthBench) {
			b.setFaults(fault)
			for _, age := range []time.Duration{61 * time.Second, time.Hour} {
				time.Sleep(age)
				b.want(libList, 200, libWhole)
			}
		})
	}
}

func TestHangingSourceDelaysOnlyTheFirstClient(t *testing.T) {
	for name, c := range map[string]struct {
		match            string
		age, first, next time.Duration
	}{
		"silent":                   {"", time.Hour, retry.ConfirmAfter, 100 * time.Millisecond},
		"silent in the second TTL": {"", 61 * time.Second, retry.ConfirmAfter, 100 * time.Millisecond},
		"answers only probes":      {"/@", time.Hour, 20 * time.Second, 3 * time.Second},
	} {
		runHealthTest(t, name, "https://a.example", func(t *testing.T, b *healthBench) {
			b.wantStatus("/example.com/new/@v/list", 200)
			time.Sleep(c.age)

			b.setFaults(sourceFault{match: c.match, delay: forever})
			b.wantListWithin(c.first, libHeld)
			b.wantListWithin(0, libHeld)

			start := time.Now()
			b.wantStatus("/example.com/new/@v/list", 200)
			if took := time.Since(start); took > c.next {
				t.Errorf("the list of another module took %v, want at most %v", took, c.next)
			}

			b.setFaults()
			time.Sleep(2 * time.Minute)
			b.want(libList, 200, libWhole)
		})
	}
}

// The list is still fresh, and another module has met the outage.
func TestKnownOutageAppliesToEveryModule(t *testing.T) {
	for name, c := range map[string]struct {
		fault sourceFault
		want  string
	}{
		"503":       {sourceFault{status: 503}, libHeld},
		"refused":   {sourceFault{err: syscall.ECONNREFUSED}, libHeld},
		"only zips": {sourceFault{match: ".zip", status: 503}, libWhole},
	} {
		runHealthTest(t, name, "https://a.example", func(t *testing.T, b *healthBench) {
			b.setFaults(c.fault)
			b.wantStatus("/example.com/new/@v/v1.0.0.zip", 503)
			b.wantListWithin(time.Second, c.want)

			b.setFaults()
			time.Sleep(time.Second)
			b.wantListWithin(time.Second, libWhole)
		})
	}
}

// "go list -m -u" requests the info and go.mod of the newest listed version.
func TestUpdatesOfUnbuiltModuleAreListedInOutage(t *testing.T) {
	runHealthTest(t, "only a go.mod is stored", "https://a.example", func(t *testing.T, b *healthBench) {
		const files = "/example.com/new/@v/"
		b.wantStatus(files+"v1.0.0.mod", 200)
		b.release("new", "v1.1.0")
		b.want(files+"list", 200, "v1.0.0\nv1.1.0\n")
		time.Sleep(time.Hour)

		b.setFaults(sourceFault{err: syscall.ECONNREFUSED})
		b.want(files+"list", 200, "v1.0.0\nv1.1.0\n")
		for _, file := range []string{"v1.0.0.info", "v1.1.0.info", "v1.1.0.mod"} {
			b.wantStatus(files+file, 200)
		}
	})
}

func TestPackageSearchWithOneFailingUpstream(t *testing.T) {
	for name, fault := range map[string]sourceFault{
		"the first is down":            {match: "//a.", err: syscall.ECONNREFUSED},
		"the first refuses the mirror": {match: "//a.", status: 401},
		"the second is down":           {match: "//b.", status: 503},
	} {
		runHealthTest(t, name, "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
			const inner = "/example.com/new/pkg/@v/"
			b.setFaults(fault, sourceFault{match: "/new/@v/", delay: time.Second})

			start := time.Now()
			var search sync.WaitGroup
			search.Go(func() { b.wantStatus(inner+"v1.0.0.info", 404) })
			search.Go(func() { b.wantStatus(inner+"list", 404) })
			search.Go(func() { b.wantStatus("/example.com/@v/v1.0.0.info", 404) })
			b.wantStatus("/example.com/new/@v/v1.0.0.info", 200)
			search.Wait()
			if took := time.Since(start); took > 5*time.Second {
				t.Errorf("the search took %v, want at most 5s", took)
			}

			// The 404s are not remembered.
			b.release("new/pkg", "v1.0.0")
			b.wantStatus(inner+"list", 200)
			b.wantStatus(inner+"v1.0.0.info", 200)
		})
	}
}

// The client has the module in its cache, so the mirror never stores it.
func TestPackageSearchNeedsNoSecondUpstream(t *testing.T) {
	for name, fault := range map[string]sourceFault{
		"down":      {match: "//b.", err: syscall.ECONNREFUSED},
		"rejecting": {match: "//b.", status: 403},
	} {
		runHealthTest(t, name, "https://a.example,https://b.example", func(t *testing.T, b *healthBench) {
			b.setFaults(fault)
			start := time.Now()
			b.wantStatus("/example.com/new/pkg/@v/v1.0.0.info", 404)
			if took := time.Since(start); took > time.Second {
				t.Errorf("the search took %v, want at most 1s", took)
			}
			b.wantStatus("/example.com/replaced/@v/list", 404)
		})
	}
}

func TestRefusalOfOneModuleIsNo404(t *testing.T) {
	runHealthTest(t, "404 and 403", "https://a.example,https://b.example", func(t *testing.T, b *healthBench) {
		b.setFaults(sourceFault{match: "//a.", status: 404}, sourceFault{match: "/new/", status: 403})
		for _, file := range []string{"list", "v1.0.0.info", "v1.0.0.zip"} {
			b.wantStatus("/example.com/new/@v/"+file, 403)
		}
	})
}

func TestModuleOfFailingUpstreamIsNo404(t *testing.T) {
	runHealthTest(t, "503 and 404", "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
		b.setFaults(sourceFault{match: "//a.", status: 503}, sourceFault{match: "//b.", status: 404})
		b.wantStatus("/example.com/lib/@v/v1.1.0.info", 503)
	})
	runHealthTest(t, "404 and 503", "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
		b.setFaults(sourceFault{match: "//a.", status: 404}, sourceFault{match: "//b.", status: 503})
		b.wantStatus("/example.com/new/@v/v1.0.0.mod", 503)
		b.wantStatus("/example.com/new/@v/v1.0.0.zip", 503)
		b.wantStatus("/example.com/lib/@v/v1.1.0.info", 503)
	})
}

func TestLastUpstreamDecidesInLongOutage(t *testing.T) {
	runHealthTest(t, "503 and 404", "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
		files := []string{"@v/list", "@latest", "@v/v1.0.0.info", "@v/v1.0.0.mod", "@v/v1.0.0.zip"}
		b.setFaults(sourceFault{match: "//a.", status: 503}, sourceFault{match: "//b.", status: 404})
		for _, file := range files {
			b.wantStatus("/example.com/new/"+file, 404)
		}

		// The 404s are not remembered.
		b.setFaults(sourceFault{match: "//a.", status: 503})
		for _, file := range files {
			b.wantStatus("/example.com/new/"+file, 200)
		}
	})
}

// The client may have the module in its own cache, and request only the paths around it.
func TestFirstUpstreamEndsSearchInLongOutage(t *testing.T) {
	runHealthTest(t, "404 and 503", "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
		files := []string{"@v/list", "@latest", "@v/v1.0.0.info"}
		b.setFaults(sourceFault{match: "//a.", status: 404}, sourceFault{match: "//b.", status: 503})

		start := time.Now()
		for _, file := range files {
			b.wantStatus("/example.com/new/"+file, 404)
			if took := time.Since(start); b.window > 0 && took < 30*time.Second {
				t.Errorf("the 404 came after %v, want a wait of 30s for the second upstream", took)
			}
		}

		// The 404s are not remembered.
		b.setFaults(sourceFault{match: "//b.", status: 503})
		for _, file := range files {
			b.wantStatus("/example.com/new/"+file, 200)
		}
	})
}

func TestModuleOfFirstUpstreamOutlastsShortOutage(t *testing.T) {
	for name, version := range map[string]string{"other": "v1.0.0", "lib/v2": "v2.0.0"} {
		runHealthTest(t, name, "https://a.example|https://b.example", func(t *testing.T, b *healthBench) {
			b.release(name, version)
			lacksAll := sourceFault{match: "//b.", status: 404}
			b.setFaults(sourceFault{match: "//a.", status: 503}, lacksAll)
			defer time.AfterFunc(30*time.Second, func() { b.setFaults(lacksAll) }).Stop()

			want := 200
			if b.window == 0 {
				want = 404
			}
			b.wantStatus("/example.com/"+name+"/@v/"+version+".info", want)
		})
	}
}
