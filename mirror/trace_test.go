package mirror_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/mirrortest/rig"
	"modmirror/mirror/store/gate"
)

// slowUpstream is an option of a rig whose downloads begin after a delay.
func slowUpstream(delay time.Duration) func(*rig.Setup) {
	return func(c *rig.Setup) { c.NoLookAhead, c.Upstream = true, delayedUpstream{c.Upstream, delay} }
}

func keptRequests(g *rig.Rig, t *testing.T) []requests.Entry {
	synctest.Wait()
	return g.Config().Requests.Snapshot(t.Context()).Entries
}

func TestOnlyResponseThatWaitedHasServerTiming(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, slowUpstream(3*time.Second))
		for _, tt := range []struct {
			name, file string
			status     int
			want       string
		}{
			{"a fetch", "v1.0.0.mod", 200, "sumdb;dur=0, source;dur=3000, node;dur=0, mirror;dur=0"},
			{"a hit", "v1.0.0.mod", 200, ""},
			{"a missing version", "v9.0.0.mod", 404, ""},
		} {
			if got := g.Want(rig.HelloPath+tt.file, tt.status, "").Header.Get("Server-Timing"); got != tt.want {
				t.Errorf("%s: Server-Timing = %q, want %q", tt.name, got, tt.want)
			}
		}
	})
}

func TestRefusedRequestIsKeptWithoutItsPathAndToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newDoors(t)
		g.Want("/example.com/nope/@v/list", 404, "")
		g.Want("/example.com/plans/merger/@v/list", 401, "", rig.As("s3cret"))

		kept := keptRequests(g, t)
		const reason = "the token is unknown, revoked or invalid"
		want := requests.Result{Status: 401, Failed: true, Err: reason, Reason: reason}
		if len(kept) != 1 || kept[0].Path != requests.HiddenPath || kept[0].Result != want {
			t.Errorf("the list has %+v, want one hidden path with %+v", kept, want)
		}
	})
}

func TestObservedRefusalNamesNoModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(rig.LockedBuffer)
		g := newDoors(t, logs.AtInfo)
		r := httptest.NewRequest(http.MethodPost, "/v1/edge/sums", nil)
		rig.As("other")(r)

		err := g.Observe(http.Header{}, r, func(ctx context.Context) error {
			_, err := g.Open(ctx, r, module.Version{Path: "example.com/plans/merger", Version: "v1.0.0"}, artifact.Info)
			return err
		})
		wantRequests(logs, t, 1, "status=403")
		if shown := fmt.Sprint(logs, keptRequests(g, t)); strings.Contains(shown, "merger") {
			t.Errorf("after %v, the log and the list have the module:\n%s", err, shown)
		}
	})
}

func TestRequestIDDecidesNothing(t *testing.T) {
	for _, id := range []string{"peer", "follow"} {
		t.Run(id, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				logs := new(rig.LockedBuffer)
				g := rig.New(t, logs.AtInfo, slowUpstream(20*time.Second), func(c *rig.Setup) { c.ClientWait = 5 * time.Second })
				g.Want(rig.HelloPath+"v1.0.0.zip", 504, "not ready after 5s", header("X-Request-Id", id))

				time.Sleep(time.Minute)
				wantRequests(logs, t, 1, "msg=stored module=example.com/hello", "id="+id+"\n")
			})
		})
	}
}

func TestSlowRequestNamesTheRequestThatItJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logs := new(rig.LockedBuffer)
		g := rig.New(t, logs.AtInfo, slowUpstream(20*time.Second))

		first := httptest.NewRequest(http.MethodGet, rig.HelloPath+"v1.0.0.zip", nil)
		first.Header.Set("X-Request-Id", "first")
		go g.ServeHTTP(httptest.NewRecorder(), first)
		time.Sleep(5 * time.Second)
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")

		wantRequests(logs, t, 2, `waited=upstream steps="upstream 15s" joined=first`)
	})
}

func TestIngestMetricCountsTheWaitForTheFirstByte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, slowUpstream(8*time.Second))
		g.Want(rig.HelloPath+"v1.0.0.zip", 200, "")

		families, err := g.Reg.Gather()
		if err != nil {
			t.Fatal(err)
		}
		seconds := map[string]float64{}
		for _, f := range families {
			if strings.HasSuffix(f.GetName(), "_ingest_seconds") {
				for _, m := range f.Metric {
					seconds[m.Label[0].GetValue()] = m.Histogram.GetSampleSum()
				}
			}
		}
		if seconds["download"] != 8 || seconds["record"] != 0 {
			t.Errorf("the stages have %v, want 8 seconds of download", seconds)
		}
	})
}

type slowChecksums struct{ gate.Checksums }

func (s slowChecksums) Record(ctx context.Context, m module.Version) (artifact.Record, error) {
	time.Sleep(time.Second)
	return s.Checksums.Record(ctx, m)
}

func TestIngestMetricCountsDownloadThatEndsDuringLookup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t, rig.NoLookAhead, func(c *rig.Setup) { c.Checksums = slowChecksums{c.Checksums} })
		g.Want(rig.HelloPath+"v1.0.0.mod", 200, "")

		if n := g.Metric("ingest_seconds", "download"); n != 1 {
			t.Errorf("stage download observed %v times, want 1", n)
		}
	})
}

func TestHotHitHasNoTrace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := rig.New(t)
		for i, want := range []bool{true, false} {
			r := httptest.NewRequest(http.MethodGet, rig.HelloPath+"v1.0.0.mod", nil)
			if status, got := g.ServeTraced(r); got != want || status != 200 {
				t.Errorf("request %d: status %d; has a trace: %v, want %v", i+1, status, got, want)
			}
		}
	})
}

func TestRefusalIsKeptWithAReasonThatNamesNoModule(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newDoors(t)
		g.Want("/example.com/plans/merger/@v/v1.0.0.mod", 403, "", rig.As("other"))
		time.Sleep(time.Second)
		g.Want("/example.com/plans/merger/@v/v1.0.0.mod", 401, "")

		kept := keptRequests(g, t)
		isExplained := len(kept) == 2 &&
			strings.Contains(kept[0].Err, "permission") && strings.Contains(kept[1].Err, "no token")
		if !isExplained || strings.Contains(fmt.Sprint(kept), "merger") {
			t.Errorf("the list has %+v, want both reasons and no module", kept)
		}
	})
}

func TestKeptReasonIsTheTextOfTheResponse(t *testing.T) {
	for want, serve := range map[string]func(http.ResponseWriter, *http.Request) error{
		"internal error": func(http.ResponseWriter, *http.Request) error { return errors.New("open /data: broken") },
		"the database is slow": func(w http.ResponseWriter, _ *http.Request) error {
			w.(interface{ NoteError(error) }).NoteError(errors.New("the database is slow"))
			w.WriteHeader(http.StatusGatewayTimeout)
			return nil
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			g := rig.New(t)
			g.Wrap(mirror.Options{}, serve).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/page", nil))

			if kept := keptRequests(g, t); len(kept) != 1 || kept[0].Reason != want {
				t.Errorf("the list has %+v, want the reason %q", kept, want)
			}
		})
	}
}

func TestRedirectAndRejectedFormAreNoFailures(t *testing.T) {
	for name, tt := range map[string]struct {
		method, location string
		status           int
		isKept           bool
	}{
		"a redirect to the sign-in page": {method: "GET", status: 401, location: "/signin"},
		"a rejected form":                {method: "POST", status: 403},
		"a malformed search":             {method: "GET", status: 400},
		"a refused page":                 {method: "GET", status: 403, isKept: true},
		"a form in an outage":            {method: "POST", status: 503, isKept: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := rig.New(t)
				page := g.Wrap(mirror.Options{Form: true}, func(w http.ResponseWriter, _ *http.Request) error {
					if tt.location != "" {
						w.Header().Set("Location", tt.location)
					}
					w.WriteHeader(tt.status)
					return nil
				})
				page.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(tt.method, "/account", nil))

				if kept := keptRequests(g, t); (len(kept) > 0) != tt.isKept || tt.isKept && kept[0].Err == "" {
					t.Errorf("the list has %+v, want an entry with a reason: %v", kept, tt.isKept)
				}
			})
		})
	}
}

func TestDownloadThatOutlastsTheLookupGetsAllTheTime(t *testing.T) {
	for download, want := range map[time.Duration]string{
		3 * time.Second: "sumdb;dur=0, source;dur=3000,",
		time.Second / 2: "sumdb;dur=1000, source;dur=0,",
	} {
		synctest.Test(t, func(t *testing.T) {
			g := rig.New(t, slowUpstream(download), func(c *rig.Setup) { c.Checksums = slowChecksums{c.Checksums} })
			got := g.Want(rig.HelloPath+"v1.0.0.info", 200, "").Header.Get("Server-Timing")
			if !strings.HasPrefix(got, want) {
				t.Errorf("a download of %v beside a lookup of 1s: got %q, want %q", download, got, want)
			}
		})
	}
}

func TestTimeAtTrustedBalancerIsAStep(t *testing.T) {
	const trusted = "192.0.2.1:1"
	for name, tt := range map[string]struct {
		from string
		age  time.Duration
		want string
	}{
		"a retry":                {trusted, 40 * time.Second, "balancer 40s"},
		"a first try":            {trusted, time.Second, ""},
		"a client's own header":  {"192.0.2.2:1", 40 * time.Second, ""},
		"a clock that is behind": {trusted, time.Hour, ""},
		"a clock that is ahead":  {trusted, -time.Minute, ""},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				g := rig.New(t)
				g.Config().Proxies, _ = fairshare.ParseProxies([]string{"192.0.2.1"})
				g.Want(rig.HelloPath+"v1.0.0.mod", 200, "") // the next request is a hot hit

				r := httptest.NewRequest(http.MethodGet, rig.HelloPath+"v1.0.0.mod", nil)
				r.RemoteAddr = tt.from
				r.Header.Set("X-First-Sent", fmt.Sprintf("%.3f", float64(time.Now().Add(-tt.age).UnixMilli())/1000))
				g.ServeHTTP(httptest.NewRecorder(), r)

				var got string
				for _, e := range keptRequests(g, t) {
					got += trace.Describe(trace.Totals(e.Steps))
				}
				if got != tt.want {
					t.Errorf("got %q, want %q", got, tt.want)
				}
			})
		})
	}
}
