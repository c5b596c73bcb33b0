//go:build wan

package wan

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"net/http"
	"net/http/httputil"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/oidc/oidctest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest/wannet"
	"modmirror/sumdb/own"
)

// branch is the zone of the edge. Its only link leads to the balancer of the centre.
const branch = "branch"

var badLink = wannet.Policy{Delay: 40 * time.Millisecond, Jitter: 2 * time.Millisecond, Loss: 0.01, Rate: 50e6, Queue: 1 << 20}

// An edge in a fourth site serves private modules and the company's GOSUMDB, obeys the centre's
// policy, goes on without the centre, also for new CI jobs, and reports its clients afterwards.
func TestWANEdge(t *testing.T) {
	s := newEdgeSite(t)
	const size = 400 << 10
	large, _ := s.fresh(size)
	private, denied, unasked := s.company.AddPrivate("billing"), s.company.AddPublic("bad"), s.company.AddPrivate("pinned")
	s.startEdge()
	ci := s.login("branch-ci")

	before := s.net.Between("z1", branch)
	var g errgroup.Group
	for range 2 {
		l := s.project(large, private, denied)
		g.Go(func() error { return build(l) })
	}
	if err := g.Wait(); err != nil {
		t.Fatal(err)
	}
	if crossed := s.net.Between("z1", branch).Minus(before).Delivered.Payload; crossed < size || crossed > size*3/2 {
		t.Errorf("%d bytes crossed the link for two builds with a zip of %d", crossed, size)
	}
	s.WantStatus(s.edge.Process, zipPath(private), http.StatusUnauthorized)
	s.WantStatus(s.edge.Process, harness.CompanyDB+"/lookup/"+private.String(), http.StatusUnauthorized)
	s.WantStatus(ci, harness.CompanyDB+"/tile/8/data/000.p/1", http.StatusForbidden)

	for _, path := range artifactPathsOf(unasked) { // a client whose go.sum has the version sends no lookup
		s.WantStatus(ci, path, http.StatusOK)
	}
	s.atCentre("policy", "apply", s.company.Write("policy.yaml", "rules: [{deny: "+denied.Path+", reason: a backdoor}]\n"))
	begin := time.Now()
	s.WaitStatus(ci, zipPath(denied), http.StatusForbidden)
	t.Logf("the edge refuses the version %v after the centre", time.Since(begin).Round(time.Millisecond))
	poll.WaitFor(t, "the records of all four versions at the edge", func() bool {
		files, _ := filepath.Glob(filepath.Join(s.edge.Dir, "own-sumdb", "*", "lookup", "*", "*"))
		return len(files) == 4
	})

	poll.WaitFor(t, "the keys of the issuer at the edge", func() bool {
		saved, _ := os.ReadFile(filepath.Join(s.edge.Dir, "edge", "tokens.json"))
		return strings.Contains(string(saved), "jwks")
	})

	s.net.Both(branch, "z1", wannet.Policy{Block: true})
	for i, when := range []string{"without the link", "after a restart without the link"} {
		if i > 0 {
			s.MustStop(s.edge.Process)
			s.startEdge()
		}
		l := s.project(large, private, unasked)
		if err := build(l); err != nil {
			t.Fatalf("%s: %v", when, err)
		}
		s.company.WantContains(l.GoSum(), s.company.Record(private), s.company.Record(unasked))
		s.WantResponse(ci, zipPath(denied), http.StatusForbidden, "a backdoor")

		netrc := fmt.Sprintf("machine %s login job password %s\n", s.edge.Listen, s.issuer.JobToken(nil))
		if err := s.project(private).Run("build -mod=mod ./...", "", "NETRC="+s.company.Write("job-netrc", netrc)); err != nil {
			t.Fatalf("a CI job with a new OIDC token, %s: %v", when, err)
		}
	}

	s.net.Both(branch, "z1", badLink)
	var who string
	s.WaitWithin(time.Minute, "download from the outage in the centre's ledger", func() bool {
		who = s.atCentre("who", large.Path, "--csv")
		return strings.Contains(who, "branch-ci") && strings.Contains(who, ",4,")
	}, func() string { return who })
	s.company.WantContains(who, "branch-edge")
	for _, m := range []module.Version{large, private, denied, unasked} {
		if n := s.timesAsked(zipPath(m)); n != 1 {
			t.Errorf("the edge asked %d times for the zip of %s", n, m)
		}
	}
	for _, zone := range []string{"z2", "z3", beyond} {
		if sent := s.net.Between(branch, zone).Sent.Packets; sent != 0 {
			t.Errorf("the edge's site sent %d packets to %s", sent, zone)
		}
	}
	s.MustStop(s.edge.Process)
}

func zipPath(m module.Version) string { return harness.ArtifactPath(m, artifact.Zip) }

func build(l *harness.CompanyLaptop) error {
	return cmp.Or(l.Download(), l.Run("build ./...", ""))
}

// edgeSite is a centre with one node in each of three zones, and an edge in a fourth.
type edgeSite struct {
	*wanSite
	company *harness.Company
	issuer  *oidctest.Provider // of CI jobs; the edge cannot reach it
	edge    *harness.Node
	client  *http.Client // in the edge's zone

	mu    sync.Mutex
	asked map[string]int // guarded by mu; requests at the balancer, by path
}

// The hosts of the simulated network are reached without the dead proxy of [harness.NoInternet].
const noProxy = "NO_PROXY=10.77.0.0/16"

// newEdgeSite starts the centre, but not the edge.
func newEdgeSite(t *testing.T) *edgeSite {
	s := &edgeSite{wanSite: newWANSite(t, 67), asked: map[string]int{}}
	s.Nodes = slices.DeleteFunc(s.Nodes, func(n *harness.Node) bool { return !slices.Contains(s.seeds, n.Peer) })
	key, err := own.CreateKey(harness.CompanyName, filepath.Join(s.Dir, "sumdb.key"), "")
	if err != nil {
		t.Fatal(err)
	}
	s.company = &harness.Company{PolicySite: harness.PolicySite{Cluster: s.Cluster}, Key: key, Vault: mirrortest.New()}
	t.Cleanup(s.company.Vault.Close)
	vault := s.serveAt(s.hosts["upstream"], "81", s.company.Vault, nil)
	config := fmt.Sprintf("private: [{match: %s, upstream: 'http://%s'}]\n", harness.CompanyHost, vault)

	balancer, edge := s.addHost("balancer", "z1"), s.addHost("edge", branch)
	ca, roots := harness.NewAuthority(t, s.Dir), x509.NewCertPool()
	roots.AddCert(ca.Cert)
	ca.Issue("server", time.Now().Add(time.Hour), balancer.Addr().AsSlice(), edge.Addr().AsSlice(),
		s.hosts["upstream"].Addr().AsSlice())
	cert, certKey := filepath.Join(s.Dir, "server.pem"), filepath.Join(s.Dir, "server.key")
	pair, err := tls.LoadX509KeyPair(cert, certKey)
	if err != nil {
		t.Fatal(err)
	}

	s.issuer = oidctest.New(t, oidctest.Behavior{})
	s.issuer.URL = "https://" + s.serveAt(s.hosts["upstream"], "8443", s.issuer.Config.Handler,
		&tls.Config{Certificates: []tls.Certificate{pair}})
	config += fmt.Sprintf("oidc: [{issuer: '%s', audience: %s, own: true, rules: [{claims: {sub: job}, read: %s}]}]\n",
		s.issuer.URL, oidctest.ClientID, harness.CompanyHost)

	s.Source = append(s.Source, s.company.KeyFlag(), "--config", s.company.Write("centre.yaml", config))
	for _, n := range s.Nodes {
		n.Env = append(n.Env, noProxy, "SSL_CERT_FILE="+filepath.Join(s.Dir, "ca.pem"))
	}
	s.begin()
	centre := s.serveAt(balancer, "443", s.roundRobin(balancer), &tls.Config{Certificates: []tls.Certificate{pair}})

	token := s.company.Write("edge-token", s.atCentre("token", "add", "branch-edge", "--edge", "--read", harness.CompanyHost))
	s.edge = &harness.Node{Name: "edge", At: edge, Listen: edge.Addr().String() + ":3000", Dir: filepath.Join(s.Dir, "edge"),
		Env: []string{noProxy, "SSL_CERT_FILE=" + filepath.Join(s.Dir, "ca.pem")}}
	s.edge.Extra = []string{"--edge", "https://" + centre, "--edge-token-file", token, "--cache-size", "1GB", "--sumdb", s.DB.Key(),
		"--data-dir", s.edge.Dir, "--listen-cert", cert, "--listen-key", certKey, "--drain-delay", "0s"}
	s.client = &http.Client{Transport: &http.Transport{DialContext: s.addHost("branch-client", branch).Dial,
		TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true}}
	for _, zone := range []string{"z2", "z3", beyond} {
		s.net.Both(branch, zone, wannet.Policy{Block: true})
	}
	s.net.Both(branch, "z1", badLink)
	return s
}

// serveAt has a handler answer on a host, and returns its address.
func (s *wanSite) serveAt(h *wannet.Host, port string, handler http.Handler, config *tls.Config) string {
	ln, err := h.Listen("tcp", h.Addr().String()+":"+port)
	if err != nil {
		s.T.Fatal(err)
	}
	server := &http.Server{Handler: handler, TLSConfig: config, ReadHeaderTimeout: time.Minute}
	var g errgroup.Group
	g.Go(func() error {
		if config == nil {
			return server.Serve(ln)
		}
		return server.ServeTLS(ln, "", "")
	})
	s.T.Cleanup(func() {
		_ = server.Close() // ends Serve, whose error is known
		_ = g.Wait()
	})
	return ln.Addr().String()
}

// roundRobin sends each request to the next node of the centre.
func (s *edgeSite) roundRobin(at *wannet.Host) http.Handler {
	turn := 0 // guarded by s.mu
	return &httputil.ReverseProxy{Transport: at.Client().Transport, ErrorLog: log.New(s.T.Output(), "", 0),
		Rewrite: func(r *httputil.ProxyRequest) {
			s.mu.Lock()
			defer s.mu.Unlock()
			turn++
			s.asked[r.In.URL.Path]++
			r.Out.URL.Scheme, r.Out.URL.Host = "http", s.Nodes[turn%len(s.Nodes)].Listen
		}}
}

func (s *edgeSite) timesAsked(path string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.asked[path]
}

func (s *edgeSite) startEdge() {
	s.T.Helper()
	s.LaunchWith(s.edge, s.edge.Extra...)
	s.edge.URL, s.edge.Client = "https://"+s.edge.Listen, s.client
	if err := s.edge.WaitReady(time.Minute); err != nil {
		s.T.Fatal(err)
	}
}

// atCentre runs an operator's command, and returns its standard output.
func (s *edgeSite) atCentre(args ...string) string {
	s.T.Helper()
	cmd := s.hosts["z1-client"].Command(s.T.Context(), s.Bin, s.company.ArgsFor(s.Nodes[0], args...)...)
	var errs strings.Builder
	cmd.Env, cmd.Stderr = s.Env(), &errs
	out, err := cmd.Output()
	if err != nil {
		s.T.Fatalf("modmirror %q: %v\n%s%s", args, err, out, &errs)
	}
	return string(out)
}

// login creates a token at the centre for all laptops, and returns the edge as a client with it sees it.
func (s *edgeSite) login(name string) *harness.Process {
	token := strings.TrimSpace(s.atCentre("token", "add", name, "--read", harness.CompanyHost))
	s.company.Write("netrc", fmt.Sprintf("machine %s login ci password %s\n", s.edge.Listen, token))
	return harness.CompanyLogin(s.edge.Process, token)
}

// project returns a laptop with empty caches and no go.sum. Its program requires the versions, and
// imports the private ones.
func (s *edgeSite) project(require ...module.Version) *harness.CompanyLaptop {
	l := s.company.Laptop(s.edge.URL, require, noProxy)
	l.At = s.hosts["branch-client"]
	source := "package app\n"
	for _, m := range require {
		if strings.HasPrefix(m.Path, harness.CompanyHost) {
			source += fmt.Sprintf("import _ %q\n", m.Path)
		}
	}
	if err := os.WriteFile(filepath.Join(l.Home, "app", "app.go"), []byte(source), 0o600); err != nil {
		s.T.Fatal(err)
	}
	return l
}
