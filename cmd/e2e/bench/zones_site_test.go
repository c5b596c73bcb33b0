//go:build bench && linux

package bench

import (
	"cmp"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/replicate/replicatetest/faultproxy"
)

// layout is a way to deploy the mirror: a column of the table.
type layout struct {
	name                     string
	nodes                    int
	zones, robin, own, async bool
	atLeader                 bool    // the client uses the leader, not a follower
	slowDisk                 bool    // each fsync of a node takes slowFsync longer
	quota                    bool    // the client and each node have one simulated core; see quotaFactor
	bin                      string  // replaces the binary under test
	baseline                 string  // name of the layout that it is compared with
	limit                    float64 // target for the ratio to the baseline; 0 means none
}

// slowdown returns the factor by which the layout's time is stretched.
func (l layout) slowdown() time.Duration {
	if l.quota {
		return quotaFactor
	}
	return 1
}

// withoutMirror returns the name of the layout in which the same client has no mirror.
func (l layout) withoutMirror() string {
	if l.quota {
		return "core-direct"
	}
	return "direct"
}

// coldSite is a layout with empty nodes. The go command reaches them through a recording proxy.
type coldSite struct {
	*harness.Company
	layout
	origin          *origin
	goBin           string
	upstream, front *recorder
	targets         []string // addresses to which front sends requests in turn
}

// launchSite starts the nodes of a layout. The caller must then call waitReady.
func (b *bench) launchSite(t *testing.T, l layout, o *origin) *coldSite {
	distant := o.handler(l.slowdown() * upstreamRoundTrip)
	s := &coldSite{Company: harness.NewCompany(t, l.nodes), layout: l, origin: o, goBin: "go"}
	s.upstream = newRecorder(t, "upstream", distant)

	s.Bin = cmp.Or(l.bin, b.bin)
	if l.slowDisk {
		s.Bin = harness.WithSlowDisk(t, s.Bin, slowFsync)
	}
	if l.quota {
		s.goBin = withCPUQuota(t, s.goBin)
		for _, n := range s.Nodes {
			n.Bin = withCPUQuota(t, s.Bin)
		}
	}

	private := fmt.Sprintf("private: [{match: %s, upstream: %q, read: anyone}]\n",
		harness.CompanyHost, newRecorder(t, "private", distant).URL)
	s.Source = []string{"--upstream", s.upstream.URL, "--config", s.Write("modmirror.yaml", private),
		"--sumdb", o.db.Key() + " " + s.upstream.URL + "/sumdb/" + o.db.Name()}
	s.Source = append(s.Source, strings.Fields(os.Getenv("ZONES_FLAGS"))...)
	if l.own {
		s.Source = append(s.Source, s.KeyFlag())
	}
	if l.async {
		s.Source = append(s.Source, asyncFlag)
	}

	if l.nodes == 1 {
		s.LaunchWith(s.Nodes[0], append(s.Source, "--data-dir", s.Data)...)
		return s
	}
	s.connect()
	for _, n := range s.Nodes {
		s.Launch(n)
	}
	return s
}

// connect puts a proxy before each internal port. A LAN has one too, because its CPU time is no cost
// of distance.
func (s *coldSite) connect() {
	network := faultproxy.New(func(net.Conn) string { return "peer" })
	s.T.Cleanup(network.Close)

	for _, n := range s.Nodes {
		var err error
		n.Via, err = network.Listen(n.Name, n.Peer)
		report(s.T, err)
		n.Extra = []string{"--advertise", n.Via}

		if s.zones {
			n.Extra = append(n.Extra, "--zone", "zone-"+n.Name)
			link := faultproxy.Link{Latency: s.slowdown() * zoneRoundTrip / 2}
			network.Set("peer", n.Name, link)
			network.Set(n.Name, "peer", link)
		}
	}
}

// waitReady waits until each node has fetched a version, and so has a tree head and connections.
func (s *coldSite) waitReady() {
	for _, n := range s.Nodes {
		if err := n.WaitReady(time.Minute); err != nil {
			s.T.Fatal(err)
		}
	}
	if s.nodes > 1 {
		s.WaitVoters(s.nodes)
	}

	var warming sync.WaitGroup
	for _, n := range s.Nodes {
		path := "/" + strings.Replace(s.origin.release("example.com"), "@", "/@v/", 1) + ".zip"
		warming.Go(func() { report(s.T, getAsOtherClient(n.URL+path)) })
		s.targets = append(s.targets, n.Listen)
	}
	warming.Wait()

	switch {
	case s.nodes == 0:
		s.targets = []string{s.upstream.Listener.Addr().String()}
	case s.atLeader:
		s.targets = []string{s.WaitLeader().Listen}
	case s.nodes > 1 && !s.robin:
		s.targets = []string{otherNodes(s.Cluster, s.WaitLeader())[0].Listen}
	}

	var turn atomic.Int64
	s.front = newRecorder(s.T, "client", &httputil.ReverseProxy{
		Transport: &http.Transport{MaxIdleConnsPerHost: 64, DisableCompression: true},
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", s.targets[int(turn.Add(1))%len(s.targets)]
		},
	})
}

// getAsOtherClient requests a URL from an address that the go command does not use. Otherwise the nodes
// would take the go command for a client that spreads its requests, and all three would prefetch for it.
func getAsOtherClient(url string) error {
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 99)}}
	client := http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	resp, err := client.Get(url)
	if err != nil {
		return err
	}
	defer resp.Body.Close()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%s: %s", url, resp.Status)
	}
	return nil
}

// runGo runs the go command with an empty module cache, in a directory with the given files.
func (s *coldSite) runGo(args string, files map[string]string) coldRun {
	dir := s.T.TempDir()
	cmd := exec.CommandContext(s.T.Context(), s.goBin, strings.Fields(args)...)
	cmd.Dir = filepath.Join(dir, "app")
	writeFiles(s.T, cmd.Dir, files)

	cmd.Env = append(emptyClient(dir, s.front.URL), "GOMAXPROCS=4", harness.NoInternet)
	if s.own {
		cmd.Env = append(cmd.Env, "GOSUMDB="+s.Key.Verifier)
	} else {
		cmd.Env = append(cmd.Env, "GOSUMDB="+s.origin.db.Key(), "GONOSUMDB="+harness.CompanyHost)
	}

	s.upstream.take()
	cpuBefore, start := s.cpuTime(), time.Now()
	if out, err := cmd.CombinedOutput(); err != nil {
		s.T.Fatalf("%s: go %s: %v\n%s", s.name, args, err, lastLines(string(out), 8))
	}
	run := coldRun{start: start, took: time.Since(start) / s.slowdown(), client: s.front.take()}

	// Prefetches can outlast the command.
	for more := s.upstream.take(); len(more) > 0; more = s.upstream.take() {
		run.upstream = append(run.upstream, more...)
		time.Sleep(2 * s.slowdown() * zoneRoundTrip)
	}
	run.cpu = s.cpuTime() - cpuBefore
	return run
}

// cpuTime returns the CPU time that the nodes have used.
func (s *coldSite) cpuTime() time.Duration {
	var pids []int
	for _, n := range s.Nodes {
		pids = append(pids, n.Cmd.Process.Pid)
	}

	used, err := harness.CPUOf(pids)
	report(s.T, err)
	return used
}

// kill ends the nodes, so that their background work does not slow the next measurement.
func (s *coldSite) kill() {
	for _, n := range s.Nodes {
		n.Kill()
	}
}

// coldRun is one run of the go command, with its own requests and those that reached the upstream.
type coldRun struct {
	start            time.Time
	took             time.Duration
	cpu              time.Duration // of all nodes
	client, upstream []exchange
}

// wasted returns the percentage of the module bytes from the upstream that the client did not request.
func (r coldRun) wasted(o *origin) float64 {
	var all, unused float64
	for _, fetched := range r.upstream {
		all += o.size(fetched.path)
		if !slices.ContainsFunc(r.client, func(e exchange) bool { return e.path == fetched.path }) {
			unused += o.size(fetched.path)
		}
	}
	return 100 * unused / max(all, 1)
}

// trace lists the requests with their start and duration in milliseconds.
func (r coldRun) trace() string {
	all := slices.Concat(r.client, r.upstream)
	slices.SortFunc(all, func(a, b exchange) int { return a.start.Compare(b.start) })

	var out strings.Builder
	for _, e := range all {
		fmt.Fprintf(&out, "%5d %4d %-8s %s\n", e.start.Sub(r.start).Milliseconds(), e.took.Milliseconds(), e.side, e.path)
	}
	return out.String()
}

// exchange is a request that a recorder has served.
type exchange struct {
	side, path string
	start      time.Time
	took       time.Duration
}

// recorder is a server that keeps a list of its requests.
type recorder struct {
	*httptest.Server
	mu     sync.Mutex
	served []exchange // guarded by mu
}

func newRecorder(t *testing.T, side string, next http.Handler) *recorder {
	rec := new(recorder)
	rec.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		start := time.Now()
		next.ServeHTTP(w, r)

		rec.mu.Lock()
		defer rec.mu.Unlock()
		rec.served = append(rec.served, exchange{side, r.URL.Path, start, time.Since(start)})
	}))
	t.Cleanup(rec.Close)
	return rec
}

// take returns the requests since the last call.
func (rec *recorder) take() (served []exchange) {
	rec.mu.Lock()
	defer rec.mu.Unlock()
	served, rec.served = rec.served, nil
	return served
}
