//go:build long

package server

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/fetch"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/replicate/catalog"
)

// requestSite is a cluster of three nodes in one zone, whose upstream can be slow. a1 leads.
type requestSite struct {
	*transferSite
	a1, a2, a3 *simNode
	admin, ci  string // tokens

	delayed atomic.Pointer[string] // the upstream delays the paths that contain this text
	modules int
}

const upstreamDelay = 8 * time.Second

func withRequestSite(t *testing.T, flags string, test func(s *requestSite)) {
	withTransfers(t, func(site *transferSite) {
		s := &requestSite{transferSite: site}
		s.source.http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if text := s.delayed.Load(); text != nil && strings.Contains(r.URL.Path, *text) {
				time.Sleep(upstreamDelay)
			}
			s.serveUpstream(w, r)
		})

		nodes := s.cluster("a1", "a2 "+flags, "a3")
		s.a1, s.a2, s.a3 = nodes[0], nodes[1], nodes[2]
		s.admin = s.addToken(s.a1, catalog.Token{Name: "ops", Admin: true, Read: []string{"*"}})
		s.ci = s.addToken(s.a1, catalog.Token{Name: "ci", Read: []string{"*"}})
		time.Sleep(time.Second) // until all nodes have the tokens
		test(s)
	})
}

// ownedBy publishes a module that one node fetches for the cluster.
func (s *requestSite) ownedBy(n *simNode, size int) testZip {
	for {
		s.modules++
		path := fmt.Sprint("example.com/m", s.modules)
		if len(n.serving().n.cluster.Owners.NearLeader(path+"@v1.0.0").Ahead) == 0 {
			return s.release(path, size)
		}
	}
}

// getAs sends a request with the token ci and an id, and returns the status.
func (s *requestSite) getAs(id string, n *simNode, path string) string {
	r, err := http.NewRequestWithContext(s.t.Context(), http.MethodGet, urlOf(n)+path, nil)
	s.must(err)
	r.Header.Set(trace.IDHeader, id)
	r.Header.Set("Authorization", "Bearer "+s.ci)
	status, _ := s.send(r)
	return status
}

func (s *requestSite) adminAt(n *simNode) visitor { return visitor{t: s.t, node: n, secret: s.admin} }

func (s *requestSite) list(n *simNode, q api.RequestQuery) (list api.RequestList) {
	s.t.Helper()
	s.must(json.Unmarshal([]byte(s.adminAt(n).want(http.StatusOK, "GET "+api.ListRequests.URL(q), "")), &list))
	return list
}

// wantList checks the summary of a query, and that each warning has the corresponding text.
func (s *requestSite) wantList(n *simNode, q api.RequestQuery, summary string, warnings ...string) api.RequestList {
	s.t.Helper()
	list := s.list(n, q)
	if got := list.Summary(q); !strings.Contains(got, summary) || !slices.EqualFunc(list.Warnings, warnings, strings.Contains) {
		s.t.Errorf("%+v at %s: got %q with the warnings %q, want %q with %q", q, n.name, got, list.Warnings, summary, warnings)
	}
	return list
}

// Git runs in real time, so TestRequestsCommand in cmd/e2e delays that step.
func TestDelayedStepGetsTheTime(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		a1, a2, a3 := s.a1, s.a2, s.a3
		moveA3 := func(zone string) {
			s.net.mu.Lock()
			defer s.net.mu.Unlock()
			s.net.zones[a3.ip] = zone
		}

		for _, tt := range []struct {
			name, want   string
			asked, owner *simNode
			delay        func(z testZip)
		}{
			{"queue", "queue@a3", a2, a3, func(testZip) {
				for {
					leave, ok := a3.serving().n.modules.Flights.Checks.Try(fairshare.For(s.t.Context(), laptopIP))
					if !ok {
						return
					}
					time.AfterFunc(upstreamDelay, leave)
				}
			}},
			{"sumdb", "sumdb@a3", a2, a3, func(testZip) { s.delayed.Store(new("/lookup/")) }},
			{"sumdb-at-the-leader", "sumdb@a1", a1, a1, func(testZip) { s.delayed.Store(new("/lookup/")) }},
			{"upstream", "upstream@a3", a2, a3, func(testZip) { s.delayed.Store(new(".zip")) }},
			{"upstream-for-the-leader", "upstream@a2", a1, a2, func(testZip) { s.delayed.Store(new(".zip")) }},
			{"verify", "verify@a3", a2, a3, func(testZip) { a3.disk.nextRead.Store(int64(upstreamDelay)) }},
			{"store", "store@a3", a2, a3, func(z testZip) {
				s.getAs("setup", a3, simKey{z.Version, artifact.Mod}.path())
				a3.disk.setSlow(2 * time.Second)
			}},
			{"raft-log-of-a-follower", "store@a3", a3, a1, func(testZip) { a3.disk.slowLog.Store(int64(700 * time.Millisecond)) }},
			{"copy", "copy@a1", a2, a1, func(testZip) {
				s.net.wires.Narrow(memnet.Shape{Rate: 40 * kib, BulkOnly: true}, linksTo(a1.ip, a2, a3)...)
			}},
			{"commit", "commit@a3", a3, a3, func(testZip) {
				s.net.setTrip(1200 * time.Millisecond)
				moveA3("far")
			}},
			{"node", "node a3", a2, a3, func(testZip) {
				s.net.setCut(a2.ip, a3.ip, true)
				s.net.setCut(a3.ip, a2.ip, true)
			}},
			{"pull", "pull@a2", a2, a1, func(z testZip) {
				s.net.wires.Narrow(memnet.Shape{Rate: 20 * kib, BulkOnly: true}, append(linksTo(a1.ip, a2), linksTo(a3.ip, a2)...)...)
				s.store(a1, z)
			}},
			{"retry", "retry@a2", a2, a2, func(testZip) {
				s.source.set(func() { s.source.down = true })
				time.AfterFunc(25*time.Second, s.source.heal)
			}},
			{"client", "client@a2", a2, a3, func(testZip) {
				s.net.wires.Narrow(memnet.Shape{Rate: 20 * kib}, memnet.Link{From: a2.ip, To: laptopIP})
			}},
			{"joined-prefetch", "upstream@a3", a2, a3, func(z testZip) {
				s.delayed.Store(new(".zip"))
				go a2.serving().n.modules.Fetcher.FetchAhead(fetch.PrefetchRequest{
					Module: z.Version, Kind: artifact.Zip, Slots: fairshare.New(1), Stop: s.t.Context(),
				})
				time.Sleep(upstreamDelay / 2)
			}},
			{"wrong-clock", "sumdb@a3", a2, a3, func(testZip) {
				a3.setClock(-8 * time.Hour)
				s.delayed.Store(new("/lookup/"))
			}},
		} {
			z := s.ownedBy(tt.owner, 300*kib)
			path := zipPath(z.Version)
			if tt.name == "commit" || tt.name == "raft-log-of-a-follower" {
				path = simKey{z.Version, artifact.Mod}.path() // a zip would also wait for its copy
			}

			tt.delay(z)
			if status := s.getAs(tt.name, tt.asked, path); status != "200" {
				s.t.Errorf("%s: got the status %s, want 200", tt.name, status)
			}

			s.net.heal()
			s.net.setTrip(40 * time.Millisecond)
			moveA3("a")
			s.delayed.Store(nil)
			a3.disk.setSlow(0)
			a3.disk.slowLog.Store(0)
			time.Sleep(15 * time.Second)
			if !waitOnFakeClock(func() bool { return s.whole() && s.lead().node == a1 }) {
				s.t.Fatalf("%s: the cluster does not recover: %s", tt.name, s.lacks())
			}

			list := s.wantList(a3, api.RequestQuery{ID: tt.name, Client: "ci"}, "in 1 request, 0 failed")
			if len(list.Requests) != 1 {
				continue
			}
			r, longest := list.Requests[0], list.Steps[0]
			s.t.Logf("%s: %v of %vs", tt.name, longest, r.Seconds)
			if longest.Name() != tt.want || longest.Seconds < 0.9*r.Seconds || math.Abs(list.Seconds-r.Seconds) > 0.002 {
				s.t.Errorf("%s: got %v of %vs, want 90%% for %s", tt.name, list.Steps, r.Seconds, tt.want)
			}

			isJoined := slices.ContainsFunc(r.Steps, func(s api.RequestStep) bool { return strings.HasPrefix(s.Joined, "prefetch-") })
			if want := tt.name == "joined-prefetch"; isJoined != want {
				s.t.Errorf("%s: got the steps %#v, want a prefetch: %v", tt.name, r.Steps, want)
			}
		}
	})
}

func TestRequestsAreSelectedAndSummedUp(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		ci := api.RequestQuery{Client: "ci"}
		s.wantList(s.a1, api.RequestQuery{Since: "7d"}, "all clients waited 0s in 0 requests, 0 failed")

		// Three parallel requests, and one more after them.
		s.delayed.Store(new("/lookup/"))
		began := time.Now()
		var parallel sync.WaitGroup
		for i, n := range s.nodes {
			z := s.ownedBy(s.a2, kib)
			parallel.Go(func() { s.getAs(fmt.Sprint("parallel-", i), n, simKey{z.Version, artifact.Mod}.path()) })
		}
		time.Sleep(3 * time.Second)
		for _, r := range s.wantList(s.a2, ci, "ci waited 3s in 3 requests, 0 failed: sumdb 3s (a2 3s)").Requests {
			if got, want := r.Outcome(), "running: sumdb@a2"; got != want {
				s.t.Errorf("%s: got %q, want %q", r.ID, got, want)
			}
		}
		parallel.Wait()

		s.delayed.Store(new(".zip"))
		s.getAs("zip-1", s.a1, zipPath(s.ownedBy(s.a3, kib).Version))
		s.getAs("zip-2", s.a1, zipPath(s.ownedBy(s.a3, kib).Version))
		s.getAs("zip-3", s.a2, zipPath(s.ownedBy(s.a1, kib).Version))
		s.getAs("quick-404", s.a2, "/example.com/none/@v/v1.0.0.mod")
		time.Sleep(20 * time.Second)

		const sums = "in 6 requests, 0 failed: upstream 24s (a3 16s, a1 8s), sumdb 8s (a2 8s)"
		at := began.UTC().Format("15:04")
		for _, q := range []api.RequestQuery{
			{Client: "CI", At: at}, {Client: "token ci", At: "4m ago"}, {Client: laptopIP, Since: at},
		} {
			s.wantList(s.a3, q, sums)
		}
		for _, q := range []api.RequestQuery{{Client: "ops"}, {Since: "10s"}, {ID: "zip"}, {ID: "quick-404"}} {
			s.wantList(s.a3, q, "in 0 requests")
		}
		s.wantList(s.a3, api.RequestQuery{At: "1h ago"}, "in 0 requests", "has run only since", "has run only since", "has run only since")

		admin := s.adminAt(s.a1)
		admin.want(http.StatusOK, "GET /admin/requests?client="+laptopIP, "", sums, "token ci", `<rect class="step-sumdb"`, "?id=zip-3")
		admin.want(http.StatusOK, "GET /admin/requests?client=%3Ci%3E", "", "<i> waited 0s")
		admin.want(http.StatusBadRequest, "GET /admin/requests?at=soon", "", "want an age or a time", `value="soon"`)
		for _, query := range []string{"since=5", "at=2000-01-01", "at=2100-01-01T00:00Z", "at=1h&since=1h", "id=a/b", "client=10.0.0.0/8"} {
			admin.want(http.StatusBadRequest, "GET /v1/requests?"+query, "")
		}

		// The cluster time now differs from the clock by which the nodes have recorded the requests.
		s.a1.setClock(8 * time.Hour)
		s.a2.setClock(8 * time.Hour)
		time.Sleep(10 * time.Second)
		s.wantList(s.a1, api.RequestQuery{Client: laptopIP, At: began.Add(8 * time.Hour).UTC().Format("15:04")}, sums)
	})
}

func TestMissingRequestsAreNamed(t *testing.T) {
	withRequestSite(t, "--ledger-keep=0", func(s *requestSite) {
		s.delayed.Store(new(".zip"))
		s.getAs("at-a2", s.a2, zipPath(s.ownedBy(s.a3, kib).Version))
		if r := s.wantList(s.a1, api.RequestQuery{}, "in 1 request").Requests[0]; r.Client+r.Address != "" {
			s.t.Errorf("with --ledger-keep=0: got %+v, want no client", r)
		}
		const unnamed = "node a2 has --ledger-keep 0"
		s.wantList(s.a1, api.RequestQuery{Client: "ci"}, "in 0 requests", unnamed)

		s.a3.stop()
		s.wantList(s.a1, api.RequestQuery{}, "node 8s (a3 8s)", "node a3 is missing")
		s.a3.start()
		time.Sleep(time.Minute)
		s.wantList(s.a1, api.RequestQuery{}, "in 1 request", "node a3 restarted at")
		s.wantList(s.a1, api.RequestQuery{Since: "30s"}, "in 0 requests")

		s.getAs("later", s.a1, zipPath(s.ownedBy(s.a3, kib).Version))
		s.wantList(s.a1, api.RequestQuery{ID: "later"}, "upstream 8s (a3 8s)", "node a3 restarted at")
		s.wantList(s.a1, api.RequestQuery{ID: "later", Since: "30s"}, "upstream 8s (a3 8s)")
		s.wantList(s.a1, api.RequestQuery{ID: "unknown"}, "in 0 requests", "node a3 restarted at")

		for i := range requests.MaxBytes / 640 {
			r := s.a1.serving().n.requests.Begin(trace.Origin{ID: fmt.Sprint("noise-", i)}, requests.Arrival{Start: time.Now(), Address: "192.0.2.9"})
			r.End("/<i>", requests.Result{Status: http.StatusForbidden, Failed: true, Err: "<i>"})
		}
		s.wantList(s.a2, api.RequestQuery{Since: "30s"}, "in 2000 requests, 2000 failed", "node a1 had no room", "more than 2000")
		s.wantList(s.a2, api.RequestQuery{Since: "30s", Client: "ci"}, "in 1 request", unnamed)
		s.adminAt(s.a1).want(http.StatusOK, "GET /admin/requests", "", "500 of 2000", "node a1 had no room", "/<i>")
	})
}

func TestAbandonedTryIsNoFailure(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		s.delayed.Store(new(".zip"))
		path := zipPath(s.ownedBy(s.a3, kib).Version)

		ctx, cancel := context.WithTimeout(s.t.Context(), upstreamDelay/2)
		defer cancel()
		r, err := http.NewRequestWithContext(ctx, http.MethodGet, urlOf(s.a1)+path, nil)
		s.must(err)
		r.Header.Set(trace.IDHeader, "balanced")
		s.send(r)
		s.getAs("balanced", s.a2, path)
		time.Sleep(time.Second) // until a2 has named the client

		list := s.wantList(s.a3, api.RequestQuery{ID: "balanced"}, "in 2 requests, 0 failed")
		if len(list.Requests) > 0 && list.Requests[0].Outcome() != "retried" {
			s.t.Errorf("the first try is %q, want retried", list.Requests[0].Outcome())
		}
	})
}

func TestEdgeListsItsOwnRequests(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		edge := s.edgeOf(s.a1)
		s.delayed.Store(new("/lookup/"))
		s.getAs("far", edge, simKey{s.ownedBy(s.a1, kib).Version, artifact.Mod}.path())
		time.Sleep(time.Second) // until the primary has named the client

		// Only the internal port of an edge has admins.
		q, operator := api.RequestQuery{ID: "far"}, api.Request{Request: new(http.Request), Caller: &auth.Reader{Admin: true}}
		list, err := api.ListRequests.Invoke(edge.serving().n.router.bindings, operator, q)
		s.must(err)
		if got, want := list.Summary(q), "far waited 8s in 1 request, 0 failed: sumdb 8s (primary 8s)"; got != want || !strings.Contains(fmt.Sprint(list.Notes), "primary") {
			s.t.Errorf("got %q with the notes %q, want %q with a note about the primary", got, list.Notes, want)
		}
		s.wantList(s.a2, api.RequestQuery{ID: "far"}, "sumdb 8s (a1 8s)")
		visitor{t: s.t, node: edge, secret: s.ci}.want(http.StatusOK, "GET /v1/requests", "", `"own": "token ci"`, `"far"`)
	})
}

func TestClientListsOnlyItsOwnRequests(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		other := s.addToken(s.a1, catalog.Token{Name: "other"})
		s.delayed.Store(new(".zip"))
		s.getAs("mine", s.a1, zipPath(s.ownedBy(s.a3, kib).Version))
		time.Sleep(time.Second) // until a1 has named the client

		ci, stranger := visitor{t: s.t, node: s.a2, secret: s.ci}, visitor{t: s.t, node: s.a2, secret: other}
		ci.want(http.StatusOK, "GET /requests", "", "token ci waited 8s in 1 request, 0 failed: upstream 8s", "?id=mine")
		own := ci.want(http.StatusOK, "GET /v1/requests?client=ci&id=mine", "", "upstream")
		for _, hidden := range []string{laptopIP, `"a1"`, `"a3"`} {
			if strings.Contains(own, hidden) {
				s.t.Errorf("the client's own list has %s:\n%s", hidden, own)
			}
		}

		stranger.want(http.StatusOK, "GET /v1/requests?id=mine", "", `"requests": []`)
		stranger.want(http.StatusOK, "GET /requests?client=ci", "", "token other waited 0s in 0 requests")
		for _, client := range []string{"ci", laptopIP} {
			stranger.want(http.StatusForbidden, "GET /v1/requests?client="+client, "", "only its own requests")
		}
	})
}

func TestCopyThatOutlastsTheLocalWriteGetsAllTheTime(t *testing.T) {
	withRequestSite(t, "", func(s *requestSite) {
		z := s.ownedBy(s.a1, 300*kib)
		s.getAs("setup", s.a1, simKey{z.Version, artifact.Mod}.path())
		s.a1.disk.setSlow(2 * time.Second)
		s.net.wires.Narrow(memnet.Shape{Rate: 40 * kib, BulkOnly: true}, linksTo(s.a1.ip, s.a2, s.a3)...)
		s.getAs("both", s.a1, zipPath(z.Version))
		time.Sleep(time.Second) // until a1 has named the client

		list := s.wantList(s.a1, api.RequestQuery{ID: "both"}, "in 1 request, 0 failed: copy")
		if list.Steps[0].Seconds < 0.9*list.Seconds {
			s.t.Errorf("got %v of %vs, want 90%% for the copy", list.Steps, list.Seconds)
		}
	})
}
