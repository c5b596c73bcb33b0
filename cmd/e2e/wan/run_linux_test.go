//go:build wan

package wan

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// wanRun is a cluster in zones, with a ledger of the answers that its clients got.
type wanRun struct {
	*wanSite
	harness.Ledger
	versions []module.Version // guarded by Mu; all that new has made
}

// askTime is how long a client of these tests waits for an answer. The go command waits for ever.
const askTime = 2 * time.Minute

func newWANRun(t *testing.T, seed uint64) *wanRun {
	t.Helper()
	s := &wanRun{wanSite: newWANSite(t, seed), Ledger: harness.Ledger{Truth: map[string]map[harness.Digest]bool{}, Said: map[string]harness.Digest{}}}
	for _, n := range s.Nodes {
		n.Extra = append(n.Extra, "--log-level", "debug") // the debug log names each new leader
	}
	return s
}

// new adds a version of about size bytes to the upstream.
func (s *wanRun) new(size int) module.Version {
	s.T.Helper()
	m, truth := s.fresh(size)
	for path, b := range truth {
		s.Ledger.Add(path, b)
	}
	s.Mu.Lock()
	defer s.Mu.Unlock()
	s.versions = append(s.versions, m)
	return m
}

// stopAndFsck is [wanSite.stopAndFsck], after the last commit has reached all nodes. A fetch
// outlives a client that gave up, so its version could otherwise be committed while the nodes stop.
func (s *wanRun) stopAndFsck(t *testing.T) {
	t.Helper()
	committed := s.paths()
	for _, m := range s.versions {
		if !slices.Contains(committed, harness.ArtifactPath(m, artifact.Zip)) {
			s.mustPublish(time.Minute, s.Nodes[0], m)
		}
	}
	s.waitSameCatalog(2 * time.Minute)
	for _, n := range s.Nodes {
		s.WaitTiles(n)
	}
	s.wanSite.stopAndFsck(t)
}

// ask sends a request to a node from its own host, and records the answer in the ledger.
func (s *wanRun) ask(ctx context.Context, n *harness.Node, path string) (harness.Said, error) {
	ctx, cancel := context.WithTimeout(ctx, askTime)
	defer cancel()
	a, err := getVia(ctx, n.HTTP(), n.URL+path)
	if err == nil {
		s.Check(path, n.Name, a)
	}
	return a, err
}

// publish requests each artifact of a version from a node until it is committed. It returns the
// number of retries.
func (s *wanRun) publish(ctx context.Context, n *harness.Node, m module.Version) (again int, err error) {
	for _, path := range artifactPathsOf(m) {
		for {
			a, err := s.ask(ctx, n, path)
			if err == nil && a.Code == http.StatusOK && a.Committed {
				break
			}
			if ctx.Err() != nil {
				return again, fmt.Errorf("%s at %s: not committed: %d %.200q, committed %t, %w", path, n.Name, a.Code, a.Body[:min(len(a.Body), 200)], a.Committed, err)
			}
			again++
			select {
			case <-ctx.Done():
			case <-time.After(100 * time.Millisecond):
			}
		}
	}
	return again, nil
}

// mustPublish is publish within a limit.
func (s *wanRun) mustPublish(limit time.Duration, n *harness.Node, m module.Version) time.Duration {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), limit)
	defer cancel()
	begin := time.Now()
	if _, err := s.publish(ctx, n, m); err != nil {
		s.T.Fatal(err)
	}
	return time.Since(begin)
}

// paths returns the paths of all committed answers so far.
func (s *wanRun) paths() []string {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return slices.Clone(s.Order)
}

// reads checks that the nodes answer all paths with the same bytes as before.
func (s *wanRun) reads(nodes []*harness.Node, paths []string) {
	s.T.Helper()
	var g errgroup.Group
	for _, n := range nodes {
		g.Go(func() error {
			for _, path := range paths {
				if err := s.read(n, path); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if err := g.Wait(); err != nil {
		s.T.Error(err)
	}
}

// read requests a path that was answered as committed before.
func (s *wanRun) read(n *harness.Node, path string) error {
	begin := time.Now()
	a, err := s.ask(context.WithoutCancel(s.T.Context()), n, path)
	s.Mu.Lock()
	want := s.Said[path]
	s.Mu.Unlock()
	if err != nil || a.Code != http.StatusOK || !a.Committed || sha256.Sum256(a.Body) != want {
		return fmt.Errorf("read of %s, which is committed, at %s: after %v %d, committed %t, %d bytes, %.200q, %w", path, n.Name, time.Since(begin), a.Code, a.Committed,
			len(a.Body), a.Body[:min(len(a.Body), 200)], err)
	}
	return nil
}

// life is a set of clients that keep running during network faults.
type life struct {
	s    *wanRun
	stop context.CancelFunc
	wg   sync.WaitGroup

	read  atomic.Int64 // reads of committed artifacts
	brief atomic.Int64 // commits that needed a retry
	slow  atomic.Int64 // the longest read, in ns

	mu     sync.Mutex
	failed []error        // guarded by mu; reads
	made   map[string]int // guarded by mu; committed versions, by the zone that they were asked for in
}

// live starts clients: one at each node that reads paths, and one in each of zones that requests
// new versions.
func (s *wanRun) live(paths []string, zones ...string) *life {
	ctx, cancel := context.WithCancel(s.T.Context())
	l := &life{s: s, stop: cancel, made: map[string]int{}}
	for i, n := range s.Nodes {
		l.wg.Go(func() { l.readAt(ctx, n, paths, rand.New(rand.NewPCG(uint64(i), 1))) })
	}
	for _, zone := range zones {
		l.wg.Go(func() { l.publishIn(ctx, zone) })
	}
	return l
}

func (l *life) readAt(ctx context.Context, n *harness.Node, paths []string, r *rand.Rand) {
	for ctx.Err() == nil {
		begin := time.Now()
		err := l.s.read(n, paths[r.IntN(len(paths))])
		l.read.Add(1)
		if took := int64(time.Since(begin)); took > l.slow.Load() {
			l.slow.Store(took)
		}
		if err != nil {
			l.mu.Lock()
			l.failed = append(l.failed, err)
			l.mu.Unlock()
		}
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
}

func (l *life) publishIn(ctx context.Context, zone string) {
	nodes := l.s.inZone(zone)
	for i := 0; ctx.Err() == nil; i++ {
		again, err := l.s.publish(ctx, nodes[i%len(nodes)], l.s.new(50<<10))
		l.brief.Add(int64(again))
		if err != nil {
			return // interrupted by the end of the run; its answers are in the ledger
		}
		l.mu.Lock()
		l.made[zone]++
		l.mu.Unlock()
		select {
		case <-ctx.Done():
		case <-time.After(300 * time.Millisecond):
		}
	}
}

// end ends the clients, and reports failed reads.
func (l *life) end(t *testing.T) (made map[string]int) {
	t.Helper()
	l.stop()
	l.wg.Wait()
	if len(l.failed) > 0 {
		t.Errorf("%d reads failed: %v", len(l.failed), errors.Join(l.failed[:min(3, len(l.failed))]...))
	}
	t.Logf("%d reads at nine nodes, the longest %v; new versions committed by zone: %v, asked for again %d times", l.read.Load(),
		time.Duration(l.slow.Load()).Round(time.Millisecond), l.made, l.brief.Load())
	return l.made
}

// kept checks that all nodes serve every committed answer without the upstream. It also checks
// that no forbidden event happened, and that no manifest was refused as a conflict.
func (s *wanRun) kept() {
	s.T.Helper()
	s.Upstream.Down(true)
	defer s.Upstream.Down(false)
	s.reads(s.Nodes, s.paths())
	s.Mu.Lock()
	defer s.Mu.Unlock()
	for _, text := range s.Wrong {
		s.T.Error(text)
	}
	s.Wrong = nil
	for _, n := range s.Nodes {
		st, err := s.nodeStatus(n)
		if err != nil || st.Node.Conflicts != 0 || st.Node.Diverged != "" {
			s.T.Errorf("%s: %d conflicts, %s, %v", n.Name, st.Node.Conflicts, st.Node.Diverged, err)
		}
	}
}

// calm logs the leader changes since term, and checks that there were at most few.
func (s *wanRun) calm(term uint64, elected, few int) {
	s.T.Helper()
	now, changes := s.term(), s.elected()-elected
	s.T.Logf("the leader changed %d times, terms %d to %d", changes, term, now)
	if changes > few || now > term+uint64(2*few) {
		s.T.Errorf("the leader changed %d times, terms %d to %d: more than %d times", changes, term, now, few)
	}
}

// in makes the site report to the subtest t, until the returned function is called.
func (s *wanRun) in(t *testing.T) func() {
	outer := s.T
	s.Cluster.Site.T = t
	return func() { s.Cluster.Site.T = outer }
}

// pass waits for d, and calls turn every ten seconds.
func (s *wanRun) pass(d time.Duration, turn func(i int)) {
	tick := time.NewTicker(10 * time.Second)
	defer tick.Stop()
	end := time.NewTimer(d)
	defer end.Stop()
	for i := 0; ; i++ {
		turn(i)
		select {
		case <-tick.C:
		case <-end.C:
			return
		}
	}
}
