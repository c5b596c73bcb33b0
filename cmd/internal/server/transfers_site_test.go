//go:build long

package server

import (
	"archive/zip"
	"bytes"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/server/listener"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/memdir"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/remote/edge"
	"modmirror/replicate/catalog"
)

const (
	kib = 1 << 10
	mib = 1 << 20

	laptopIP    = "127.8.0.1"
	privateHost = "corp.example"

	// transferPatience is how long a test waits for a zip.
	transferPatience = 14 * time.Minute
)

// transferSite is a simulation whose nodes have the default timeouts, and serve a laptop over the
// simulated network. Its zones are distant. Its machines have loopback addresses, so that tokens
// need no TLS.
type transferSite struct {
	*sim
	t       *testing.T
	laptop  *http.Client
	servers []*http.Server

	asksOnce bool // the laptop gives up after a 504

	mu       sync.Mutex
	zips     map[string][]byte // by URL path; guarded by mu, like all fields below
	requests []zipRequest
	sendZip  zipSender
}

// zipRequest is a request for a zip that has reached the upstream.
type zipRequest struct {
	from, byteRange string
}

// zipSender responds to the upstream's nth request for a zip, counted from 1.
type zipSender func(w http.ResponseWriter, r *http.Request, zip []byte, nth int)

// sendRange honours Range and sets no ETag, like the public Go module proxy.
func sendRange(w http.ResponseWriter, r *http.Request, zip []byte, _ int) {
	http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(zip))
}

func withTransfers(t *testing.T, test func(s *transferSite)) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes seconds")
	}

	dir := memdir.New(t)
	simBubble(t, dir, func(t *testing.T, trace *simTrace) {
		sim, err := newSim(1, dir, trace)
		if err != nil {
			t.Fatal(err)
		}
		sim.nodes, sim.short = nil, false
		sim.net.setTrip(40 * time.Millisecond)

		s := &transferSite{sim: sim, t: t, zips: map[string][]byte{}, sendZip: sendRange}
		s.laptop = &http.Client{Transport: simTransport(sim.net.host(laptopIP, "home"))}
		sim.source.http.Handler = http.HandlerFunc(s.serveUpstream)
		defer s.close()
		test(s)
	})
}

func (s *transferSite) close() {
	if s.t.Failed() || *simKeep {
		file, err := s.trace.save(s.seed)
		s.t.Logf("trace: %s (error: %v)", file, err)
	}

	s.net.heal()
	s.laptop.CloseIdleConnections()
	for _, server := range s.servers {
		server.Close()
	}
	s.end()
}

func (s *transferSite) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *transferSite) serveUpstream(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	zip := s.zips[r.URL.Path]
	if zip != nil && r.Method == http.MethodGet {
		from, _, _ := strings.Cut(r.RemoteAddr, ":")
		s.requests = append(s.requests, zipRequest{from, r.Header.Get("Range")})
		s.trace.add("upstream", "%s requests %s %s", from, r.URL.Path, r.Header.Get("Range"))
	}
	send, nth := s.sendZip, len(s.requests)
	s.mu.Unlock()

	if zip == nil {
		s.source.ServeHTTP(w, r)
		return
	}
	send(w, r, zip, nth)
}

func (s *transferSite) zipRequests() []zipRequest {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.requests)
}

// testZip is a module version with its zip.
type testZip struct {
	module.Version
	data []byte
}

// newTestZip returns an uncompressed zip of about size bytes. The seed decides its content.
func newTestZip(path string, size int, seed string) testZip {
	m := module.Version{Path: path, Version: "v1.0.0"}
	var b bytes.Buffer
	z := zip.NewWriter(&b)

	w, _ := z.CreateHeader(&zip.FileHeader{Name: m.String() + "/go.mod"})
	fmt.Fprintf(w, "module %s\n", path)
	w, _ = z.CreateHeader(&zip.FileHeader{Name: m.String() + "/data"})
	io.CopyN(w, rand.NewChaCha8(sha256.Sum256([]byte(seed))), int64(size))

	z.Close()
	return testZip{m, b.Bytes()}
}

// release publishes a module at the upstream.
func (s *transferSite) release(path string, size int) testZip {
	z, mod := newTestZip(path, size, path), []byte("module "+path+"\n")
	s.source.up.AddZip(z.Version, z.data, mod, mirrortest.Info(z.Version))
	if !strings.HasPrefix(path, privateHost) {
		s.source.main.Add(z.Version, mirrortest.ZipSum(z.data), mirrortest.ModSum(mod))
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.zips[zipPath(z.Version)] = z.data
	return z
}

// machine adds a node without starting it. The first letter of its name is its zone.
func (s *transferSite) machine(name string, flags ...string) *simNode {
	n := &simNode{sim: s.sim, name: name, number: len(s.nodes), zone: name[:1]}
	n.ip = fmt.Sprintf("127.1.0.%d", n.number+1)
	n.wipe()
	n.flags = append([]string{"--data-dir", n.data, "--node-id", name, "--listen", n.ip + ":3000",
		"--sumdb", s.source.main.Key(), "--no-look-ahead"}, flags...)
	s.nodes = append(s.nodes, n)
	return n
}

// cluster starts a node for each description, which is a name and flags, as in "b1 --role=replica".
// The first node leads.
func (s *transferSite) cluster(descriptions ...string) []*simNode {
	var voters []*simNode
	var join []string
	for _, description := range descriptions {
		words := strings.Fields(description)
		n := s.machine(words[0], words[1:]...)
		n.flags = append(n.flags, "--zone", n.zone, "--peer-listen", n.ip+":3001", "--advertise", n.ip+":3001",
			"--cluster-token-file", s.token, "--upstream", "http://"+simUpstream)
		n.private = privateOf(fmt.Sprintf("[%s, {match: %s, read: anyone, upstream: 'http://%s'}]",
			simUploadEntry, privateHost, simUpstream))
		if !slices.Contains(words, "--role=replica") {
			voters, join = append(voters, n), append(join, n.ip+":3001")
		}
	}

	s.voters = len(voters)
	voters[0].flags = append(voters[0].flags, "--leader-priority=1")
	for _, n := range s.nodes {
		if !slices.Contains(voters, n) {
			n.flags = append(n.flags, "--join", strings.Join(join, ","))
		} else if len(voters) > 1 {
			n.flags = append(n.flags, "--join", strings.Join(join, ","), "--bootstrap-expect", fmt.Sprint(len(voters)))
		}
		s.start(n)
	}

	if !waitOnFakeClock(func() bool { return s.whole() && s.lead().node == voters[0] }) {
		s.t.Fatalf("%s does not lead a healthy cluster: %s", voters[0].name, s.lacks())
	}
	time.Sleep(15 * time.Second) // until all nodes have each other's status
	return s.nodes
}

func (s *transferSite) single() *simNode { return s.cluster("a1")[0] }

func (s *transferSite) edgeOf(primary *simNode) *simNode {
	key, err := primary.serving().n.centre.Key(s.t.Context())
	s.must(err)
	token := edge.FormatToken(s.addToken(primary, catalog.Token{Name: "edge", Edge: true}), key)

	file := filepath.Join(s.dir, "edge-token")
	s.must(os.WriteFile(file, []byte(token), 0o600))
	return s.startAlone(s.machine("edge", "--edge", urlOf(primary), "--edge-token-file", file, "--cache-size=1GB",
		"--peer-listen=127.0.0.1:3001"))
}

func (s *transferSite) followerOf(primary *simNode) *simNode {
	return s.startAlone(s.machine("follower", "--follow", urlOf(primary), "--peer-listen=127.0.0.1:3001"))
}

func (s *transferSite) startAlone(n *simNode) *simNode {
	s.start(n)
	if !waitOnFakeClock(func() bool { return n.serving() != nil }) {
		s.t.Fatalf("%s does not serve", n.name)
	}
	time.Sleep(15 * time.Second) // until it has contacted its primary
	return n
}

// start starts a node with the HTTP server of its client port.
func (s *transferSite) start(n *simNode) {
	n.start()
	ln, err := n.host.Listen(n.ip + ":3000")
	s.must(err)

	node := n.life.Load().n
	server := newServer(node, &listener.Socket{}, nil, node.log).New()
	server.ConnState = nil // it tracks the connections of the socket
	s.servers = append(s.servers, server)
	go server.Serve(mirror.GatherWrites(ln))
}

func (s *transferSite) addToken(n *simNode, token catalog.Token) string {
	token.Created, token.By = time.Now(), "operator"
	secret := token.NewSecret()
	s.must(n.serving().n.replica.Tokens.AddToken(s.t.Context(), token))
	return secret
}

func urlOf(n *simNode) string { return "http://" + n.ip + ":3000" }

// waitOnFakeClock reports whether ok becomes true within transferPatience.
func waitOnFakeClock(ok func() bool) bool {
	for begin := time.Now(); time.Since(begin) < transferPatience; time.Sleep(250 * time.Millisecond) {
		if ok() {
			return true
		}
	}
	return false
}

// linksTo returns the links from one host to some nodes.
func linksTo(from string, to ...*simNode) (links []memnet.Link) {
	for _, n := range to {
		links = append(links, memnet.Link{From: from, To: n.ip})
	}
	return links
}

// send sends a request from the laptop. The result is the status, "cut" or "waiting".
func (s *transferSite) send(r *http.Request) (result string, body []byte) {
	response, err := s.laptop.Do(r)
	if err == nil {
		defer response.Body.Close()
		body, err = io.ReadAll(response.Body)
	}

	switch {
	case r.Context().Err() != nil:
		return "waiting", nil
	case err != nil:
		return "cut", nil
	case response.StatusCode >= http.StatusBadRequest:
		s.trace.add("laptop", "%s: %s: %s", r.URL, response.Status, body)
	}
	return fmt.Sprint(response.StatusCode), body
}

func (s *transferSite) get(ctx context.Context, n *simNode, z testZip) (result string, body []byte) {
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, urlOf(n)+zipPath(z.Version), nil)
	s.must(err)
	return s.send(r)
}

// download requests a zip, and again while the fetch continues. It returns all results, as in
// "504 200".
func (s *transferSite) download(n *simNode, z testZip) string {
	ctx, cancel := context.WithTimeout(s.t.Context(), transferPatience)
	defer cancel()

	var results []string
	for {
		begin := time.Now()
		result, body := s.get(ctx, n, z)
		if result == "200" && !bytes.Equal(body, z.data) {
			result = "other-bytes"
		}

		results = append(results, result)
		waited := time.Since(begin) >= n.serving().n.config.Limits.ClientWait
		continues := waited || bytes.Contains(body, []byte("the fetch continues"))
		if result != "504" || !continues || s.asksOnce {
			return strings.Join(results, " ")
		}
		time.Sleep(5 * time.Second) // so that two waits do not end together with --zip-timeout
	}
}

// store makes a node fetch a zip.
func (s *transferSite) store(n *simNode, z testZip) {
	s.t.Helper()
	if a, _ := n.serving().ask(zipPath(z.Version)); a.status != http.StatusOK {
		s.t.Fatalf("%s at %s = %d %s, want 200", z.Version, n.name, a.status, a.reason())
	}
}

// waitForCopy returns "stored" when a node has a zip, or "missing" after transferPatience.
func waitForCopy(n *simNode, z testZip) string {
	ref := artifact.RefOf(z.data)
	if waitOnFakeClock(func() bool { return n.disk.holds(ref.Digest) }) {
		return "stored"
	}
	return "missing"
}
