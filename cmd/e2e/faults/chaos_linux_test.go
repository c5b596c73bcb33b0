//go:build faults

package faults

import (
	"fmt"
	"math/rand/v2"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/replicatetest/faultproxy"
)

// chaos is a cluster under a sequence of random faults. It tracks which nodes are down, and so are
// allowed not to answer.
type chaos struct {
	*netSite
	r     *rand.Rand // chooses the faults
	begin time.Time

	mu       sync.Mutex
	timeline []string
	down     map[*harness.Node]bool // guarded by mu; killed, paused or restarting
	downs    map[*harness.Node]int  // guarded by mu; how often each node was down

	returning sync.WaitGroup
	built     atomic.Int64 // builds that succeeded
	excused   atomic.Int64 // builds whose only mirror was down
	read      atomic.Int64
}

// In random combinations, processes are killed, paused, restarted and partitioned. Meanwhile, go
// commands with empty caches download and verify modules through one node, through a GOPROXY list
// of all nodes, and through a balancer. A build may fail only if its only mirror was down. In the
// end all catalogs are equal, and every node serves every committed answer with the same bytes,
// without the upstream.
//
// CHAOS sets the duration (45s), and CHAOS_NODES the number of nodes (3). With CHAOS the seed is
// random, and CHAOS_SEED repeats the faults of an earlier run.
func TestChaos(t *testing.T) {
	t.Parallel()

	seed := uint64(1)
	if os.Getenv("CHAOS") != "" {
		seed = rand.Uint64()
	}
	if text := os.Getenv("CHAOS_SEED"); text != "" {
		var err error
		if seed, err = strconv.ParseUint(text, 10, 64); err != nil {
			t.Fatal(err)
		}
	}

	size, long := 3, 45*time.Second
	if text := os.Getenv("CHAOS_NODES"); text != "" {
		size, _ = strconv.Atoi(text)
	}
	if text := os.Getenv("CHAOS"); text != "" {
		var err error
		if long, err = time.ParseDuration(text); err != nil {
			t.Fatal(err)
		}
	}
	c := &chaos{netSite: newNetSite(t, size, seed), r: rand.New(rand.NewPCG(seed, 1)), down: make(map[*harness.Node]bool), downs: make(map[*harness.Node]int)}
	t.Logf("CHAOS_SEED=%d", seed)
	t.Cleanup(func() { t.Logf("CHAOS_SEED=%d\n%s", seed, strings.Join(c.timeline, "\n")) })
	c.netSite.begin()
	c.begin = time.Now()
	front := httptest.NewServer(c.NewBalancer())
	defer front.Close()

	var clients sync.WaitGroup
	var over atomic.Bool
	for i := range uint64(3) {
		r, readers := rand.New(rand.NewPCG(seed, 2+i)), rand.New(rand.NewPCG(seed, 100+i))
		clients.Go(func() {
			for !over.Load() {
				c.client(r, front.URL)
			}
		})
		clients.Go(func() {
			for !over.Load() {
				c.reader(readers.IntN)
			}
		})
	}
	faults := 0
	for ; time.Since(c.begin) < long && !t.Failed(); faults++ {
		c.happens()
		c.hold(0, time.Second)
	}
	over.Store(true)
	clients.Wait()
	c.returning.Wait()
	c.waitSettled()
	c.kept()
	t.Logf("%d faults; %d builds, %d more through a mirror that was down; %d other requests; %d modules; %d times a node became leader, term %d",
		faults, c.built.Load(), c.excused.Load(), c.read.Load(), c.made, c.elections(), highest(c.terms()))
	c.stopAndFsck()
	if c.built.Load() == 0 || len(c.Order) == 0 {
		t.Error("nothing was downloaded")
	}
}

// happened writes a line of the timeline.
func (c *chaos) happened(format string, args ...any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.timeline = append(c.timeline, fmt.Sprintf("%6.1fs  ", time.Since(c.begin).Seconds())+fmt.Sprintf(format, args...))
}

// hold sleeps for a random time. It spaces the faults out, and does not wait for any condition.
func (c *chaos) hold(least, most time.Duration) {
	time.Sleep(least + time.Duration(c.r.Int64N(int64(most-least))))
}

// happens injects one fault and ends it. It does not wait until a node is back.
func (c *chaos) happens() {
	n := c.Nodes[c.r.IntN(len(c.Nodes))]
	var rest []*harness.Node
	for _, o := range c.Nodes {
		if o != n {
			rest = append(rest, o)
		}
	}
	switch kind := c.r.IntN(11); kind {
	case 0, 1, 2, 3, 4, 5:
		c.goesDown(n, kind%3)
		return
	case 6:
		c.happened("%s loses the others", n.Name)
		c.net.Split([]string{n.Name}, namesOf(rest))
	case 7:
		from := c.r.IntN(2) == 0
		c.happened("packets from %s are lost: %t, to it: %t", n.Name, from, !from)
		for _, o := range rest {
			c.net.Set(n.Name, o.Name, faultproxy.Link{Stall: from})
			c.net.Set(o.Name, n.Name, faultproxy.Link{Stall: !from})
		}
	case 8:
		o := rest[c.r.IntN(len(rest))]
		c.happened("%s and %s lose each other", n.Name, o.Name)
		c.net.Split([]string{n.Name}, []string{o.Name})
	case 9:
		c.happened("the connections of %s are reset", n.Name)
		for _, o := range rest {
			c.net.Set(n.Name, o.Name, faultproxy.Link{Cut: true})
		}
	case 10:
		c.happened("the network is bad")
		for _, from := range c.Nodes {
			for _, to := range c.Nodes {
				c.net.Set(from.Name, to.Name, faultproxy.Link{Loss: 0.2, Latency: 5 * time.Millisecond})
			}
		}
	}
	c.hold(time.Second, 6*time.Second)
	c.net.Heal()
	c.happened("the network is healed")
}

// goesDown kills, pauses or shuts down a node, and brings it back. At most a minority is down at a
// time. The wait for its return runs in the background.
func (c *chaos) goesDown(n *harness.Node, how int) {
	if c.goneBut(n) >= (len(c.Nodes)-1)/2+1 {
		return
	}
	c.mark(n, true)
	switch how {
	case 0:
		c.happened("%s is killed", n.Name)
		n.Kill()
		c.hold(0, 2*time.Second)
		c.happened("%s is started", n.Name)
		c.Launch(n)
	case 1:
		c.happened("%s is stopped", n.Name)
		if err := n.Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
			c.T.Error(err)
		}
		c.hold(500*time.Millisecond, 6*time.Second)
		if err := n.Cmd.Process.Signal(syscall.SIGCONT); err != nil {
			c.T.Error(err)
		}
		c.happened("%s goes on", n.Name)
	case 2:
		c.happened("%s is told to end", n.Name)
		if err := n.Stop(time.Minute); err != nil {
			c.T.Errorf("%s does not end: %v", n.Name, err)
		}
		c.Launch(n)
		c.happened("%s is started", n.Name)
	}
	p := n.Process
	c.returning.Go(func() {
		if err := p.WaitReady(time.Minute); err != nil {
			c.T.Errorf("%s does not come back: %.3000s", n.Name, err)
			return
		}
		c.mark(n, false)
		c.happened("%s is ready", n.Name)
	})
}

// goneBut returns the number of nodes that would be down with n. If n is already down, it returns
// the number of all nodes.
func (c *chaos) goneBut(n *harness.Node) int {
	c.mu.Lock()
	defer c.mu.Unlock()
	gone := 1
	for o, down := range c.down {
		if down && o == n {
			return len(c.Nodes)
		}
		if down {
			gone++
		}
	}
	return gone
}

func (c *chaos) mark(n *harness.Node, down bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.down[n] = down
	if down {
		c.downs[n]++
	}
}

// downSince returns how often n has been down, and whether it is.
func (c *chaos) downSince(n *harness.Node) (times int, now bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.downs[n], c.down[n]
}

// client runs one build of one or two modules, some of which are new to the cluster.
func (c *chaos) client(r *rand.Rand, front string) {
	var ms []module.Version
	for range 1 + r.IntN(2) {
		if old := c.known(r.IntN); old.Path != "" && r.IntN(3) == 0 && !containsPath(ms, old) {
			ms = append(ms, old)
		} else {
			ms = append(ms, c.fresh(nil, 1+r.IntN(100<<10)))
		}
	}
	dir, err := os.MkdirTemp(c.Dir, "build-")
	if err != nil {
		c.T.Error(err)
		return
	}
	defer os.RemoveAll(dir)
	proxy, sums := front, ""
	var only *harness.Node
	var times int
	var gone bool
	switch r.IntN(3) {
	case 0: // one mirror, even if it is down
		only = c.Nodes[r.IntN(len(c.Nodes))]
		times, gone = c.downSince(only)
		proxy = "http://" + only.Listen
	case 1: // all of them, without lookups: see docs/clients-and-balancers.md
		var urls []string
		for _, i := range r.Perm(len(c.Nodes)) {
			urls = append(urls, "http://"+c.Nodes[i].Listen)
		}
		proxy = strings.Join(urls, "|")
		for _, m := range ms {
			zip, mod := c.Upstream.Sums(m)
			sums += fmt.Sprintf("%s %s %s\n%s %s/go.mod %s\n", m.Path, m.Version, zip, m.Path, m.Version, mod)
		}
	}
	begin := time.Now()
	err = c.DownloadIn(dir, proxy, requires(ms...), sums)
	if err == nil {
		err = c.right(filepath.Join(dir, "go.sum"), ms)
	}
	if err == nil {
		c.built.Add(1)
		return
	}
	if only != nil {
		if after, _ := c.downSince(only); gone || after != times {
			c.excused.Add(1)
			return
		}
	}
	c.happened("a build of %v through %s, begun %v ago, fails", ms, proxy, time.Since(begin).Round(time.Millisecond))
	c.T.Errorf("a build of %v through %s, %v after the begin: %v", ms, proxy, time.Since(c.begin), err)
}

func containsPath(ms []module.Version, m module.Version) bool {
	for _, o := range ms {
		if o.Path == m.Path {
			return true
		}
	}
	return false
}

// right checks that a go.sum has the upstream's hashes.
func (c *chaos) right(file string, ms []module.Version) error {
	b, err := os.ReadFile(file)
	if err != nil {
		return err
	}
	for _, m := range ms {
		zip, mod := c.Upstream.Sums(m)
		for _, line := range []string{m.Path + " " + m.Version + " " + zip + "\n", m.Path + " " + m.Version + "/go.mod " + mod + "\n"} {
			if !strings.Contains(string(b), line) {
				return fmt.Errorf("go.sum lacks %q:\n%s", line, b)
			}
		}
	}
	return nil
}

// known returns a random module of those created so far.
func (c *chaos) known(draw func(int) int) module.Version {
	c.making.Lock()
	defer c.making.Unlock()
	if c.made == 0 {
		return module.Version{}
	}
	return module.Version{Path: fmt.Sprintf("example.com/fault%d", 1+draw(c.made)), Version: "v1.0.0"}
}

// reader sends one random request to a random node, and records the answer in the ledger.
func (c *chaos) reader(draw func(int) int) {
	m := c.known(draw)
	n := c.Nodes[draw(len(c.Nodes))]
	if m.Path == "" {
		return
	}
	paths := artifactPaths(m)
	if _, err := c.ask(n, paths[draw(len(paths))]); err == nil {
		c.read.Add(1)
	}
	<-time.After(20 * time.Millisecond) // so that most of the machine is left to the builds
}
