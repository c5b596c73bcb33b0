//go:build long

package server

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/mirror/base/stall/stalltest"
	"modmirror/mirror/mirrortest/memnet"
)

func TestZipsCrossASharedSlowLinkOnce(t *testing.T) {
	// Each connection delays the owner's status. With twice as many, it can be silent for so long that
	// the zone gives up on it, and downloads a zip itself.
	const count, size, rate = 6, 2 * mib, 64 * kib
	const alone = count * size / rate * time.Second // without a mirror

	for _, tt := range []struct {
		name  string
		nodes []string
	}{
		{"into a voter's zone", []string{"a1", "c1", "b1"}},
		{"into a zone of two nodes", []string{"a1", "c1", "b1", "b2 --role=replica"}},
		{"into a replica's zone", []string{"a1", "b1 --role=replica"}},
		{"into a zone without an upstream", []string{"a1", "c1", "b1 --no-upstream"}},
		{"into the leader's zone", []string{"b1", "a1", "c1"}},
		{"to a single node", []string{"b1"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				zips := s.releaseMany(count, size)
				s.cluster(tt.nodes...)
				inside := s.inZones("b")
				links := linksTo(simUpstream, inside...)
				for _, n := range s.inZones("ac") {
					links = append(links, linksTo(n.ip, inside...)...)
				}

				// The window holds all small requests, because HTTP/2 writes with a mutex held.
				got := s.measure(memnet.Shape{Rate: rate, Window: 256 * kib}, links, count*size, s.crowd(inside, zips...))
				s.wantArrival(got, alone*5/4, 1.25)
			})
		})
	}
}

// Both sources together send each byte once.
func TestSlowPeerIsLeftForAFastSource(t *testing.T) {
	for _, tt := range []struct {
		name       string
		nodes      []string
		resetAfter int
	}{
		{"another peer", []string{"a1", "b1 --role=replica --no-upstream", "c1 --role=replica --no-upstream"}, 0},
		{"the upstream", []string{"a1", "b1 --role=replica"}, 0},
		{"the upstream, if the slow link also breaks", []string{"a1", "b1 --role=replica"}, 40 * kib},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z := s.release("example.com/m", 2*mib)
				nodes := s.cluster(tt.nodes...)
				slow, n := nodes[0], nodes[1]
				others := linksTo(simUpstream, n)
				for _, other := range nodes[2:] {
					others = append(others, linksTo(other.ip, n)...)
					// The other peer has the zip only after 20 s.
					s.net.wires.Narrow(memnet.Shape{Rate: 100 * kib, BulkOnly: true}, linksTo(slow.ip, other)...)
				}

				fast := s.net.wires.Narrow(memnet.Shape{BulkOnly: true}, others...)
				shape := memnet.Shape{Rate: 8 * kib, BulkOnly: true, ResetAfter: tt.resetAfter}
				got := s.measure(shape, linksTo(slow.ip, n), len(z.data), s.crowd(nodes[1:2], z))
				got.copies += float64(fast.Carried()) / float64(len(z.data))
				s.wantArrival(got, 50*time.Second, 1.05)
			})
		})
	}
}

func TestSlowRelayIsBypassed(t *testing.T) {
	withTransfers(t, func(s *transferSite) {
		z := s.release("example.com/m", 2*mib)
		far, relay, n := s.zoneWithRelay(z)

		shape := memnet.Shape{Rate: 8 * kib, BulkOnly: true}
		got := s.measure(shape, linksTo(far.ip, relay), len(z.data), func() string { return s.download(n, z) })
		s.wantArrival(got, 50*time.Second, 0.2)
	})
}

func TestClientWaitSaysHowFarTheFetchIs(t *testing.T) {
	for _, tt := range []struct {
		name    string
		nodes   []string // the client uses the last
		fetcher string
	}{
		{"at a single node", []string{"a1 --client-wait=1m"}, "this node"},
		{"through an owner", []string{"a1", "b1 --role=replica --no-upstream --client-wait=1m"}, "node a1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z := s.release("example.com/m", 900_000)
				nodes := s.cluster(tt.nodes...)
				n := nodes[len(nodes)-1]
				s.net.wires.Narrow(memnet.Shape{Rate: 9_500, BulkOnly: true}, linksTo(simUpstream, nodes[0])...)

				want := regexp.MustCompile(tt.fetcher + ` has received 5\d\d\.\d KB of 900\.\d KB; the fetch continues`)
				if result, body := s.get(s.t.Context(), n, z); result != "504" || !want.Match(body) {
					s.t.Errorf("first response = %s %.200q, want 504 with %#q", result, body, want)
				}
				if got := s.download(n, z); got != "200" {
					s.t.Errorf("second response = %s, want 200", got)
				}
				s.wantDownloadsBy("a")
			})
		})
	}
}

func TestOwnerWithASlowUplink(t *testing.T) {
	threeZones := []string{"a1", "b1", "c1", "a2 --role=replica", "b2 --role=replica"}
	noUpstream := []string{"a1", "b1 --role=replica --no-upstream"}

	for _, tt := range []struct {
		name          string
		nodes         []string
		path          string
		slow, clients string // zones
		needs, wait   int    // seconds for the zip to reach a slow zone, and the clients
		downloads     string // zones
	}{
		{"an owner that needs under 45 s is left alone", threeZones, "example.com", "a", "b", 40, 40, "a"},
		{"another zone fetches too, long before --client-wait", threeZones, "example.com", "a", "b", 128, 45, "ab"},
		{"another zone fetches a private zip too", threeZones, privateHost, "a", "b", 128, 45, "ab"},
		{"all zones are slow", threeZones, "example.com", "abc", "bc", 128, 128, "abc"},
		{"a node without an upstream waits", noUpstream, "example.com", "a", "b", 128, 128, "a"},
		{"the owner's zone waits", threeZones, "example.com", "a", "a", 128, 128, "a"},
		{"a cluster in one zone waits", []string{"a1", "a2", "a3"}, "example.com", "a", "a", 128, 128, "a"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				z := s.releaseOwnedBy(s.cluster(tt.nodes...)[0], tt.path, tt.needs*4*kib)
				shape := memnet.Shape{Rate: 4 * kib, BulkOnly: true}
				for _, n := range s.inZones(tt.slow) {
					s.net.wires.Narrow(shape, linksTo(simUpstream, n)...)
				}

				got := s.measure(shape, linksTo(simUpstream, s.nodes[0]), len(z.data), s.crowd(s.inZones(tt.clients), z))
				s.wantArrival(got, time.Duration(tt.wait+10)*time.Second, 1.05)
				if got.seconds < float64(tt.wait) {
					s.t.Errorf("the zip arrived after %.0fs, want at least %ds", got.seconds, tt.wait)
				}
				s.wantDownloadsBy(tt.downloads)
				s.wantNoAlarm()
			})
		})
	}
}

func TestOwnersRateAndSizeDelayNoOtherZone(t *testing.T) {
	for name, tt := range map[string]struct {
		sendsSize       bool
		fastBytes, rate int // the rest needs 340 s at this rate
	}{
		"it slows down near the end": {true, 7 * mib, 3 * kib},
		"its source sends no size":   {false, 0, 3 * kib},
	} {
		t.Run(name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				nodes := s.cluster("a1", "b1 --role=replica")
				z := s.releaseOwnedBy(nodes[0], "example.com", tt.fastBytes+340*tt.rate)
				s.sendZip = func(w http.ResponseWriter, r *http.Request, zip []byte, nth int) {
					if nth > 1 {
						sendRange(w, r, zip, nth)
						return
					}
					if tt.sendsSize {
						w.Header().Set("Content-Length", fmt.Sprint(len(zip)))
					}
					w.Write(zip[:tt.fastBytes])
					io.Copy(w, stalltest.SlowBody{Context: r.Context(), Data: bytes.NewReader(zip[tt.fastBytes:]), Rate: tt.rate})
				}

				got := s.measure(memnet.Shape{}, linksTo(simUpstream, nodes[1]), len(z.data), s.crowd(nodes[1:], z))
				s.wantArrival(got, 55*time.Second, 1.05)
				s.wantDownloadsBy("ab")
			})
		})
	}
}

// One copy of the zip needs 128 s from the owner to a peer.
func TestOwnerWithASlowLinkToAllPeers(t *testing.T) {
	for _, tt := range []struct {
		name, path, clients string
		within              time.Duration
	}{
		{"public, at the owner", "example.com", "a", 50 * time.Second},
		{"public, in another zone", "example.com", "b", 50 * time.Second},
		{"private, at the owner", privateHost, "a", 270 * time.Second},
		{"private, in another zone", privateHost, "b", 50 * time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withTransfers(t, func(s *transferSite) {
				nodes := s.cluster("a1", "b1", "c1")
				z := s.releaseOwnedBy(nodes[0], tt.path, 2*mib)

				shape, links := memnet.Shape{Rate: 16 * kib, BulkOnly: true}, linksTo(nodes[0].ip, nodes[1:]...)
				s.wantArrival(s.measure(shape, links, len(z.data), s.crowd(s.inZones(tt.clients), z)), tt.within, 2.1)
				for _, n := range nodes {
					if got := waitForCopy(n, z); got != "stored" {
						s.t.Fatalf("the zip is %s at %s, want it stored", got, n.name)
					}
				}
			})
		})
	}
}

func (s *transferSite) releaseMany(count, size int) (zips []testZip) {
	for i := range count {
		zips = append(zips, s.release(fmt.Sprintf("example.com/m%d", i), size))
	}
	return zips
}

// releaseOwnedBy publishes a module below host whose zip n fetches for the cluster.
func (s *transferSite) releaseOwnedBy(n *simNode, host string, size int) testZip {
	for i := range 1000 {
		path := fmt.Sprintf("%s/m%d", host, i)
		if len(n.serving().n.cluster.Owners.NearLeader(path+"@v1.0.0").Ahead) == 0 {
			return s.release(path, size)
		}
	}
	s.t.Fatalf("%s owns no module of %s", n.name, host)
	return testZip{}
}

// inZones returns the nodes of some zones, such as "ac".
func (s *transferSite) inZones(zones string) []*simNode {
	return slices.DeleteFunc(slices.Clone(s.nodes), func(n *simNode) bool { return !strings.Contains(zones, n.zone) })
}

// crowd returns a transfer that downloads all zips from all nodes at once. Its result lists the
// different results.
func (s *transferSite) crowd(nodes []*simNode, zips ...testZip) func() string {
	return func() string {
		results := make([]string, len(nodes)*len(zips))
		var clients sync.WaitGroup
		for i := range results {
			clients.Go(func() { results[i] = s.download(nodes[i/len(zips)], zips[i%len(zips)]) })
		}
		clients.Wait()

		slices.Sort(results)
		return strings.Join(slices.Compact(results), ", ")
	}
}

// wantArrival checks that the first request succeeded, within limits for the time and the bytes.
func (s *transferSite) wantArrival(got transferRow, within time.Duration, copies float64) {
	s.t.Helper()
	s.t.Log(got)
	if got.result != "200" || got.seconds > within.Seconds() || got.copies > copies {
		s.t.Errorf("got %s after %.0fs and %.2f times the bytes, want 200 within %.0fs and %.2f times",
			got.result, got.seconds, got.copies, within.Seconds(), copies)
	}
}

// wantDownloadsBy checks which zones have requested zips at the upstream, with a letter a request.
func (s *transferSite) wantDownloadsBy(want string) {
	s.t.Helper()
	var zones []string
	for _, r := range s.zipRequests() {
		i := slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.ip == r.from })
		zones = append(zones, s.nodes[i].zone)
	}

	slices.Sort(zones)
	if got := strings.Join(zones, ""); got != want {
		s.t.Errorf("the upstream got requests from the zones %q, want %q", got, want)
	}
}
