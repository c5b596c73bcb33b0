//go:build slow

package e2e

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/mirrortest/poll"
)

const balancedZip = "/example.com/hello/@v/v1.0.0.zip"

// The files of deploy/balancer, with the real programs and their real timeouts.
func TestBalancers(t *testing.T) {
	tests := map[string]func(*testing.T){}
	for _, fault := range []string{"frozen", "without power"} {
		for _, scheme := range []string{"http", "https"} {
			tests[scheme+" node "+fault] = func(t *testing.T) { testDeadNode(t, fault, scheme) }
		}
	}
	for program := range harness.BalancerFiles {
		tests[program+" slow fetch"] = func(t *testing.T) { testSlowFetch(t, program) }
		tests[program+" early 503"] = func(t *testing.T) { testEarly503(t, program) }
		tests[program+" request id"] = func(t *testing.T) { testRequestID(t, program) }
		tests[program+" two crashed nodes"] = func(t *testing.T) { testTwoCrashedNodes(t, program) }
		tests[program+" late 503"] = func(t *testing.T) { testLate503(t, program) }
		tests[program+" partitioned node"] = func(t *testing.T) { testPartitionedNode(t, program) }
		tests[program+" partitioned site"] = func(t *testing.T) { testPartitionedSite(t, program) }
		tests[program+" partitioned balancer"] = func(t *testing.T) { testPartitionedBalancer(t, program) }
	}
	tests["haproxy survivor without quorum"] = testSurvivorWithoutQuorum
	atOnce(t, tests)
}

// Requests and builds that have reached a dead node pass within a minute.
func testDeadNode(t *testing.T, fault, scheme string) {
	s := harness.NewCluster(t, 0)
	s.AddTestModules()
	flags := s.Flags()
	var ca *harness.Authority
	if scheme == "https" {
		ca = harness.NewAuthority(t, s.Dir)
		ca.Issue("node", time.Now().Add(time.Hour))
		flags = append(flags, "--listen-cert", "node.pem", "--listen-key", "node.key")
	}

	var nodes []*harness.Process
	var cables []*cable
	var addrs []string
	for _, name := range []string{"a", "b", "c"} {
		addr := freeAddress(t)
		p, err := harness.Launch(s.Bin, s.Dir, filepath.Join(s.Dir, name+".log"), addr, s.Env(), slices.Concat(flags, []string{"--data-dir", name}))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(p.Kill)
		if ca != nil {
			p.URL, p.Client = "https://"+addr, &http.Client{Transport: &http.Transport{TLSClientConfig: tlsTrusting(ca)}}
		}
		if err := p.WaitReady(time.Minute); err != nil {
			t.Fatal(err)
		}
		c := newCable(t, addr)
		nodes, cables, addrs = append(nodes, p), append(cables, c), append(addrs, c.ln.Addr().String())
	}

	var urls []string
	for program := range harness.BalancerFiles {
		urls = append(urls, startBalancer(t, program, addrs, ca))
	}

	var clients []*http.Client
	for i := range 30 {
		clients = append(clients, clientAt(i))
	}
	askAll := func(when string) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		var g sync.WaitGroup
		for _, url := range urls {
			for _, client := range clients {
				g.Go(func() {
					if err := getAll(ctx, client, url+balancedZip); err != nil {
						t.Errorf("%s: %v", when, err)
					}
				})
			}
			g.Go(func() {
				if _, err := s.Download(url, harness.App); err != nil || ctx.Err() != nil {
					t.Errorf("%s, a build through %s: %v, %v", when, url, err, ctx.Err())
				}
			})
		}
		g.Wait()
	}
	askAll("before the fault")
	askAll("with open connections")

	if fault == "without power" {
		cables[0].pull(t)
	}
	if err := nodes[0].Cmd.Process.Signal(syscall.SIGSTOP); err != nil {
		t.Fatal(err)
	}
	askAll("at the fault")
	askAll("afterwards")
}

// fakeNodes returns the addresses of three nodes that are ready, and that give requests for modules
// to answer.
func fakeNodes(t *testing.T, answer func(node int, w http.ResponseWriter, r *http.Request)) (addrs []string) {
	for i := range 3 {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/readyz" {
				answer(i, w, r)
			}
		}))
		t.Cleanup(server.Close)
		addrs = append(addrs, server.Listener.Addr().String())
	}
	return addrs
}

// waitUntil reports whether the client of r has stayed until then.
func waitUntil(r *http.Request, end time.Time) bool {
	select {
	case <-time.After(time.Until(end)):
		return true
	case <-r.Context().Done():
		return false
	}
}

// A fetch may take as long as --client-wait allows, which is 7.5 timeouts, also if a node
// breaks off late. A command is sent once.
func testSlowFetch(t *testing.T, program string) {
	const timeout = 4 * time.Second
	done := sync.OnceValue(func() time.Time { return time.Now().Add(timeout * 15 / 2) })
	var commands atomic.Int32
	var brokeOff atomic.Bool
	url := startBalancer(t, program, fakeNodes(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != balancedZip {
			commands.Add(1)
		} else if time.Until(done()) < 2*timeout && !brokeOff.Swap(true) {
			panic(http.ErrAbortHandler)
		}
		if waitUntil(r, done()) {
			fmt.Fprint(w, "done")
		}
	}), nil, " 40s", " "+timeout.String())

	var g sync.WaitGroup
	for _, path := range []string{balancedZip, "/v1/sumdb/retire"} {
		g.Go(func() {
			if got := statusAndBody(t.Context(), http.DefaultClient, url+path); got != "200 done" {
				t.Errorf("%s: %s", path, got)
			}
		})
	}
	if g.Wait(); commands.Load() != 1 {
		t.Errorf("the nodes have got the command %d times", commands.Load())
	}
}

// After a 503 that comes at once, every other node is asked. nginx and Caddy ask the first one again.
func testEarly503(t *testing.T, program string) {
	var asked atomic.Int32
	url := startBalancer(t, program, fakeNodes(t, func(node int, w http.ResponseWriter, r *http.Request) {
		asked.Add(1)
		if node != 2 || r.URL.Path != balancedZip {
			http.Error(w, "the reason", http.StatusServiceUnavailable)
		}
	}), nil, "health_timeout 2s", "health_timeout 1m") // a busy machine must not fail the only good node

	limit := map[string]int32{"haproxy": 3, "nginx": 4, "caddy": 4}[program]
	for i := range 30 {
		if err := getAll(t.Context(), clientAt(i), url+balancedZip); err != nil {
			t.Error(err)
		}

		asked.Store(0)
		got := statusAndBody(t.Context(), clientAt(i), url+"/example.com/new/@v/list")
		if got != "503 the reason\n" || asked.Load() > limit {
			t.Errorf("after %d requests: %s", asked.Load(), got)
		}
	}
}

// All tries of a request have one id, which is the client's if a node would accept that. The balancer
// logs it, and does not add it to a response.
func testRequestID(t *testing.T, program string) {
	const header = "X-Request-Id"
	var mu sync.Mutex
	tries := map[string][]string{} // the ids that the nodes have got, by path
	firstSent := map[string][]string{}
	nodes := fakeNodes(t, func(_ int, w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		tries[r.URL.Path] = append(tries[r.URL.Path], strings.Join(r.Header[header], ","))
		isFirst := len(tries[r.URL.Path]) == 1
		firstSent[r.URL.Path] = append(firstSent[r.URL.Path], strings.Join(r.Header["X-First-Sent"], ","))
		mu.Unlock()

		switch {
		case strings.Contains(r.URL.Path, "broken"):
			panic(http.ErrAbortHandler)
		case isFirst && strings.Contains(r.URL.Path, "frozen"):
			<-r.Context().Done()
		case isFirst && strings.Contains(r.URL.Path, "@v"):
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	log, err := os.Create(filepath.Join(t.TempDir(), "log"))
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	url := startLoggingBalancer(t, log, program, nodes, nil, " 40s", " 2s", "lb_retries 40", "lb_retries 2",
		"health_timeout 2s", "health_timeout 1m") // a busy machine must not fail the nodes

	seen := map[string]bool{}
	for _, tt := range []struct {
		path     string
		ids      []string
		isKept   bool
		minTries int
	}{
		{path: "/secret.example/missing/@v/list", minTries: 2},
		{path: "/secret.example/given/@v/list", ids: []string{"build-7.a_B"}, isKept: true, minTries: 2},
		{path: "/secret.example/invalid/@v/list", ids: []string{"a b"}, minTries: 2},
		{path: "/secret.example/long/@v/list", ids: []string{strings.Repeat("a", 65)}, minTries: 2},
		{path: "/secret.example/two/@v/list", ids: []string{"first", "second"}, minTries: 2},
		{path: "/secret.example/frozen/@v/list", minTries: 2},
		{path: "/modules/secret.example/page", minTries: 1},
		{path: "/secret.example/broken/@v/list", minTries: 2}, // the balancer itself responds
	} {
		req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, url+tt.path, nil)
		req.Header[header] = tt.ids
		req.Header.Set("X-First-Sent", "1")
		began := time.Now().Unix()
		resp, err := clientAt(0).Do(req)
		if err != nil {
			t.Fatal(err)
		}
		resp.Body.Close()
		if got := resp.Header[header]; got != nil {
			t.Errorf("%s: the response has the id %q, which no node has sent", tt.path, got)
		}

		mu.Lock()
		got, times := slices.Clone(tries[tt.path]), slices.Compact(slices.Clone(firstSent[tt.path]))
		mu.Unlock()
		if len(got) < tt.minTries || len(slices.Compact(slices.Clone(got))) != 1 {
			t.Fatalf("%s: the nodes got the ids %q, want the same one in %d tries or more", tt.path, got, tt.minTries)
		}

		sent, _ := strconv.ParseFloat(times[0], 64)
		if len(times) != 1 || int64(sent) < began || int64(sent) > time.Now().Unix() {
			t.Errorf("%s: the nodes got X-First-Sent %q, want the time of the first try in all", tt.path, times)
		}

		id := got[0]
		isAdopted := trace.ReadOrigin(http.Header{header: {id}}).ID == id
		if !isAdopted || seen[id] || tt.isKept && id != tt.ids[0] {
			t.Errorf("%s: the client sent %q, and the nodes got %q", tt.path, tt.ids, id)
		}
		seen[id] = true
		poll.WaitFor(t, "the id of "+tt.path+" in the log", func() bool {
			return strings.Contains(harness.ReadFile(t, log.Name()), id)
		})
	}

	// nginx logs paths by default.
	if text := harness.ReadFile(t, log.Name()); program != "nginx" && strings.Contains(text, "secret.example") {
		t.Errorf("the log names a module:\n%s", text)
	}
}

// Two nodes refuse connections, and the health checks have not noticed.
func testTwoCrashedNodes(t *testing.T, program string) {
	nodes := fakeNodes(t, func(int, http.ResponseWriter, *http.Request) {})
	b, c := newCable(t, nodes[1]), newCable(t, nodes[2])
	url := startBalancer(t, program, []string{nodes[0], b.ln.Addr().String(), c.ln.Addr().String()}, nil,
		"fall 2", "fall 1000")

	b.ln.Close()
	c.ln.Close()
	for i := range 30 {
		if got := statusAndBody(t.Context(), clientAt(i), url+balancedZip); got != "200 " {
			t.Errorf("client %d got %q, want 200", i, got)
		}
	}
}

// The health checks have noticed that a node lost its quorum, but not yet that the two others refuse
// connections. So only those two still count as writable.
func testSurvivorWithoutQuorum(t *testing.T) {
	var failedChecks atomic.Int32
	survivor := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.RawQuery == "writes" {
			failedChecks.Add(1)
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(survivor.Close)

	others := fakeNodes(t, func(int, http.ResponseWriter, *http.Request) {})
	b, c := newCable(t, others[1]), newCable(t, others[2])
	addrs := []string{survivor.Listener.Addr().String(), b.ln.Addr().String(), c.ln.Addr().String()}
	url := startBalancer(t, "haproxy", addrs, nil, "fall 2", "fall 1000")
	poll.WaitFor(t, "a whole round of health checks", func() bool { return failedChecks.Load() >= 2 })

	b.ln.Close()
	c.ln.Close()
	for i := range 30 {
		if got := statusAndBody(t.Context(), clientAt(i), url+balancedZip); got != "200 " {
			t.Errorf("client %d got %q, want 200", i, got)
		}
	}
}

// Each node waits 35 s for a failing source, from its own first request on. The client does not
// wait for one node after the other.
func testLate503(t *testing.T, program string) {
	var ends []func() time.Time
	for range 3 {
		ends = append(ends, sync.OnceValue(func() time.Time { return time.Now().Add(35 * time.Second) }))
	}
	url := startBalancer(t, program, fakeNodes(t, func(node int, w http.ResponseWriter, r *http.Request) {
		if waitUntil(r, ends[node]()) {
			http.Error(w, "the reason", http.StatusServiceUnavailable)
		}
	}), nil)

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if got := statusAndBody(ctx, http.DefaultClient, url+balancedZip); !strings.HasPrefix(got, "503 the reason") {
		t.Error(got)
	}
}

// partitionedNode returns the address of a node that loses its quorum with the first request for a
// module. It holds all requests until the given time has passed, and then sends the status.
func partitionedNode(t *testing.T, wait time.Duration, status int) string {
	var partitioned atomic.Bool
	end := sync.OnceValue(func() time.Time {
		partitioned.Store(true)
		return time.Now().Add(wait)
	})

	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.URL.Path != "/readyz":
			waitUntil(r, end())
			w.Header().Set("Modmirror-Quorum", "false")
			w.WriteHeader(status)
		case r.URL.RawQuery == "writes" && partitioned.Load():
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	}))
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// wantAllServed sends the requests of 30 clients, spread over 15 seconds.
func wantAllServed(t *testing.T, url string) {
	var g sync.WaitGroup
	pace := time.Tick(500 * time.Millisecond)
	for i := range 30 {
		g.Go(func() {
			if got := statusAndBody(t.Context(), clientAt(i), url+balancedZip); got != "200 " {
				t.Errorf("client %d got %q, want 200", i, got)
			}
		})
		<-pace
	}
	g.Wait()
}

// In a lasting partition, the requests that have waited at the partitioned node reach another one.
// The node gives up before or after the balancer's timeout.
func testPartitionedNode(t *testing.T, program string) {
	var g sync.WaitGroup
	for _, wait := range []time.Duration{35 * time.Second, 45 * time.Second} {
		nodes := fakeNodes(t, func(int, http.ResponseWriter, *http.Request) {})
		nodes[0] = partitionedNode(t, wait, http.StatusServiceUnavailable)
		url := startBalancer(t, program, nodes, nil)
		g.Go(func() { wantAllServed(t, url) })
	}
	g.Wait()
}

// A site's balancer reaches only the site's node, which waits for the end of the partition.
func testPartitionedSite(t *testing.T, program string) {
	far := fakeNodes(t, func(int, http.ResponseWriter, *http.Request) {})
	b, c := newCable(t, far[1]), newCable(t, far[2])
	local := partitionedNode(t, 30*time.Second, http.StatusOK)
	url := startBalancer(t, program, []string{local, b.ln.Addr().String(), c.ln.Addr().String()}, nil)

	b.pull(t)
	c.pull(t)
	wantAllServed(t, url)
}

// A balancer reaches no node for 30 s.
func testPartitionedBalancer(t *testing.T, program string) {
	var cables []*cable
	var addrs []string
	for _, node := range fakeNodes(t, func(int, http.ResponseWriter, *http.Request) {}) {
		c := newCable(t, node)
		cables, addrs = append(cables, c), append(addrs, c.ln.Addr().String())
	}
	url := startBalancer(t, program, addrs, nil)

	for _, c := range cables {
		c.pull(t)
		defer time.AfterFunc(30*time.Second, func() { c.plugIn(t) }).Stop()
	}
	wantAllServed(t, url)
}
