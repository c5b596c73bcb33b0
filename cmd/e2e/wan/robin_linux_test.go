//go:build wan

package wan

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/replicate/replicatetest/wannet"
	"modmirror/sumdb/sumdbtest"
)

// A client sends each request to another node of any zone, while all nodes fetch new versions and
// the tree head advances. All zones are far apart, and one lags behind a narrow, intermittent
// link. None of a thousand requests fails. Every record verifies against the newest head that the
// client has seen.
func TestWANRoundRobin(t *testing.T) {
	s := newWANRun(t, 63)
	s.begin()
	far := s.addHost("traveller", "elsewhere")
	for _, zone := range s.zones {
		s.net.Both("elsewhere", zone, wannet.Policy{Delay: 10 * time.Millisecond})
	}
	// The leader's zone is never behind the others, however bad its links are.
	lead, _ := s.waitLeader(s.Nodes)
	slow := s.otherZones(s.zoneOf[lead])[0]
	d := &drive{s: s, client: far.Client()}
	d.robin.Store(newWANRobin(s, d.client))
	for _, n := range s.Nodes {
		d.publish(n)
	}
	stop := s.lag(slow)
	var g errgroup.Group
	for i := range 8 {
		g.Go(func() error { return d.work(rand.New(rand.NewPCG(63, uint64(i)))) })
	}
	err := g.Wait()
	stop()
	s.calmWeather()
	t.Logf("%d requests, %d of them to the checksum database, by %d clients; a node was up to %d changes behind",
		d.asked.Load(), d.lookups.Load(), d.clients.Load(), d.behind.Load())
	if err != nil {
		t.Error(err)
	}
	if d.behind.Load() == 0 {
		t.Error("no node lagged")
	}
	s.waitSameCatalog(time.Minute)
	s.kept()
	s.stopAndFsck(t)
}

// lag throttles the links to a zone, and cuts them for two of every ten seconds, until stop is
// called. The links to the upstream and to clients are not affected.
func (s *wanRun) lag(zone string) (stop func()) {
	ctx, cancel := context.WithCancel(s.T.Context())
	done := make(chan struct{})
	slow := wannet.Policy{Delay: 60 * time.Millisecond, Jitter: 100 * time.Millisecond, Loss: 0.02, Rate: 4e6}
	go func() {
		defer close(done)
		for i := 0; ctx.Err() == nil; i++ {
			p := slow
			if i%5 == 4 {
				p.Block = true
			}
			for _, other := range s.otherZones(zone) {
				s.net.Set(other, zone, p)
			}
			select {
			case <-ctx.Done():
			case <-time.After(2 * time.Second):
			}
		}
	}()
	return func() { cancel(); <-done }
}

// drive is a run of a thousand requests.
type drive struct {
	s      *wanRun
	client *http.Client
	robin  atomic.Pointer[sumdb.Client]

	asked, lookups, clients, behind atomic.Int64

	mu   sync.Mutex
	seen []module.Version // guarded by mu; committed
}

// publish makes a node fetch a new version.
func (d *drive) publish(n *harness.Node) {
	m := d.s.new(20 << 10)
	ctx, cancel := context.WithTimeout(d.s.T.Context(), time.Minute)
	defer cancel()
	if _, err := d.s.publish(ctx, n, m); err != nil {
		d.s.T.Errorf("publish %v: %v", m, err)
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.seen = append(d.seen, m)
}

func (d *drive) pick(r *rand.Rand) module.Version {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.seen[max(r.IntN(len(d.seen)), r.IntN(len(d.seen)))] // prefer newer versions
}

// work makes requests until there are a thousand.
func (d *drive) work(r *rand.Rand) error {
	nodes := d.s.Nodes
	for i := 0; d.asked.Load() < 1000; i++ {
		if i%4 == 0 {
			d.publish(nodes[r.IntN(len(nodes))])
			d.lagging()
		}
		if i%10 == 9 && r.IntN(4) == 0 {
			d.robin.Store(newWANRobin(d.s, d.client)) // with nothing cached
			d.clients.Add(1)
		}
		m := d.pick(r)
		for _, path := range append(artifactPathsOf(m), harness.ArtifactPath(m, artifact.Info)[:len(harness.ArtifactPath(m, artifact.Info))-len(m.Version+".info")]+"list") {
			if err := d.get(nodes[r.IntN(len(nodes))], path); err != nil {
				return err
			}
		}
		for _, version := range []string{m.Version, m.Version + "/go.mod"} {
			robin := d.robin.Load()
			lines, err := robin.Lookup(m.Path, version)
			if err != nil || len(lines) != 1 {
				return fmt.Errorf("lookup of %s %s: %q, %w", m.Path, version, lines, err)
			}
			d.asked.Add(1)
			d.lookups.Add(1)
		}
	}
	return nil
}

// get sends a request to a node over the WAN.
func (d *drive) get(n *harness.Node, path string) error {
	ctx, cancel := context.WithTimeout(d.s.T.Context(), askTime)
	defer cancel()
	d.asked.Add(1)
	a, err := getVia(ctx, d.client, n.URL+path)
	if err != nil || a.Code != http.StatusOK {
		return fmt.Errorf("%s at %s: %d %.300s, %w", path, n.Name, a.Code, a.Body, err)
	}
	if path[len(path)-4:] != "list" {
		d.s.Check(path, n.Name, a)
	}
	return nil
}

// lagging notes how far the slowest zone is behind the fastest.
func (d *drive) lagging() {
	var seqs []int64
	for _, zone := range d.s.zones {
		if st, err := d.s.nodeStatus(d.s.inZone(zone)[2]); err == nil {
			seqs = append(seqs, st.Node.Seq)
		}
	}
	if len(seqs) == 0 {
		return
	}
	if lag := slices.Max(seqs) - slices.Min(seqs); lag > d.behind.Load() {
		d.behind.Store(lag)
	}
}

// newWANRobin returns x/mod's client with an empty cache. It sends each request to the next node.
func newWANRobin(s *wanRun, client *http.Client) *sumdb.Client {
	var turn atomic.Int64
	get := func(path string) ([]byte, error) {
		n := s.Nodes[int(turn.Add(1))*4%len(s.Nodes)] // each time in another zone
		ctx, cancel := context.WithTimeout(s.T.Context(), askTime)
		defer cancel()

		a, err := getVia(ctx, client, n.URL+"/sumdb/"+harness.DatabaseName+path)
		if err == nil && a.Code != http.StatusOK {
			err = fmt.Errorf("%s at %s: %d %.300s", path, n.Name, a.Code, a.Body)
		}
		return a.Body, err
	}
	return sumdb.NewClient(&sumdbtest.Client{T: s.T, Key: s.DB.Key(), Get: get, Cache: map[string][]byte{}})
}
