//go:build wan && bench

package wan

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/replicate/replicatetest/wannet"
)

// slowBuild is a build of new versions, and the link that they must cross.
type slowBuild struct {
	mbits      int64
	zips, size int
	breakEvery time.Duration // how often the link resets all connections; 0 means never
}

// TestBenchSlowLinks is run by `make bench-wan`. All traffic into a zone shares one narrow link,
// and the go command there downloads 12 zips at once. Meanwhile, the same build runs without a
// mirror behind an equal link. That link never breaks, because the go command does not retry.
func TestBenchSlowLinks(t *testing.T) {
	var mu sync.Mutex
	var rows []harness.Row
	t.Cleanup(func() {
		slices.SortFunc(rows, func(a, b harness.Row) int { return strings.Compare(a.What, b.What) })
		fmt.Printf("\n%s, %s.\n\n", time.Now().UTC().Format(time.DateOnly), harness.MachineName())
		harness.WriteTable(os.Stdout, "no mirror", "modmirror", rows)
	})

	run := func(layout string, start func(*slowSite), b slowBuild) {
		name := fmt.Sprintf("%s-%dMbit", layout, b.mbits)
		t.Run(name, func(t *testing.T) {
			if b.mbits < 10 { // side by side, faster links would wait for the CPU
				t.Parallel()
			}

			s := newSlowSite(t, b)
			start(s)
			result := s.compare(name)

			mu.Lock()
			defer mu.Unlock()
			rows = append(rows, result...)
		})
	}

	narrow := slowBuild{mbits: 1, zips: 12, size: 1_200_000}
	run("laptop", (*slowSite).startForLaptop, narrow)
	run("edge", (*slowSite).startForEdge, narrow)
	run("zone-follower", (*slowSite).startForFollower, narrow)
	run("zone-leader", (*slowSite).startForLeader, narrow)
	run("zone-second", (*slowSite).startForSecondBuild, narrow)

	breaking := slowBuild{mbits: 20, zips: 1, size: 70_000_000, breakEvery: 5 * time.Second}
	run("breaking-node", (*slowSite).startSingleNode, breaking)
	run("breaking-edge", (*slowSite).startForEdge, breaking)
	run("breaking-zone", (*slowSite).startForFollower, breaking)
}

// control is the zone of the build without a mirror.
const control = "control"

// slowSite has TLS and HTTP/2 at the upstream and at all nodes.
type slowSite struct {
	*wanSite
	slowBuild
	ca          *harness.Authority
	upstreamURL string
	modules     []module.Version

	zone  string        // the zone behind the narrow link
	proxy *harness.Node // the GOPROXY of its client
	first *harness.Node // if not nil, the build runs in this node's zone first
}

func newSlowSite(t *testing.T, b slowBuild) *slowSite {
	s := &slowSite{wanSite: newDefaultSite(t, 1), slowBuild: b}
	s.addHost(control+"-client", control)

	var ips []net.IP
	for _, h := range s.hosts {
		ips = append(ips, h.Addr().AsSlice())
	}
	s.ca = harness.NewAuthority(t, s.Dir)
	cert, key := s.ca.Issue("server", s.ca.Cert.NotAfter, ips...)
	s.Client = append(s.ca.Env(), noProxy)

	// Like the public Go module proxy, the upstream supports Range, and sends no ETag.
	mux := http.NewServeMux()
	mux.Handle("/", s.Upstream)
	for range b.zips {
		m, files := s.fresh(b.size)
		s.modules = append(s.modules, m)
		mux.HandleFunc(zipPath(m), func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "", time.Time{}, bytes.NewReader(files[zipPath(m)]))
		})
	}

	config := &tls.Config{Certificates: []tls.Certificate{{Certificate: [][]byte{cert.Raw}, PrivateKey: key}}}
	s.upstreamURL = "https://" + s.serveAt(s.hosts["upstream"], "443", mux, config)
	s.Source = []string{"--upstream", s.upstreamURL}
	return s
}

func (s *slowSite) launch(n *harness.Node, args ...string) {
	n.Env = append(slices.Clone(s.Client), "MODMIRROR_RETRY_FOR="+retry.DefaultWindow.String())
	s.LaunchWith(n, append(args, "--sumdb", s.DB.Key(), "--listen-cert", "server.pem", "--listen-key", "server.key")...)

	roots := x509.NewCertPool()
	roots.AddCert(s.ca.Cert)
	transport := &http.Transport{DialContext: s.hosts[n.Name].Dial, TLSClientConfig: &tls.Config{RootCAs: roots}}
	s.T.Cleanup(transport.CloseIdleConnections)
	n.URL, n.Client = "https://"+n.Listen, &http.Client{Transport: transport}
}

// startAlone starts a node that is no member of a cluster, and makes it the client's GOPROXY.
func (s *slowSite) startAlone(n *harness.Node, args ...string) {
	s.launch(n, append(args, "--data-dir", n.Dir)...)
	if err := n.WaitReady(time.Minute); err != nil {
		s.T.Fatal(err)
	}
	s.zone, s.proxy = s.zoneOf[n], n
}

func (s *slowSite) startSingleNode() { s.startAlone(s.Nodes[0], s.Source...) }

func (s *slowSite) startForLaptop() {
	s.startSingleNode()
	s.zone = "z2"
}

func (s *slowSite) startForEdge() {
	s.startSingleNode()
	primary := s.proxy
	token, err := primary.Command(s.T.Context(), s.Cluster,
		"token", "add", "site", "--edge", "--read", "*", "--data-dir", primary.Dir).Output()
	if err != nil {
		s.T.Fatalf("token add: %v", err)
	}

	file := filepath.Join(s.Dir, "edge-token")
	if err := os.WriteFile(file, token, 0o600); err != nil {
		s.T.Fatal(err)
	}
	s.startAlone(s.Nodes[1], "--edge", primary.URL, "--edge-token-file", file, "--cache-size", "1GB")
}

func (s *slowSite) startForLeader() {
	for _, n := range s.Nodes {
		s.launch(n, s.wanArgs(n)...)
	}
	s.waitSameCatalog(time.Minute)

	s.proxy, _ = s.waitLeader(s.Nodes)
	s.zone = s.zoneOf[s.proxy]
}

func (s *slowSite) startForFollower() {
	s.startForLeader()
	s.proxy = s.others(s.zone)[0]
	s.zone = s.zoneOf[s.proxy]
}

// startForSecondBuild has the client request zips that its node is already copying from its peers.
func (s *slowSite) startForSecondBuild() {
	s.startForFollower()
	s.first, _ = s.waitLeader(s.Nodes)
}

// compare runs both builds, and returns a row for their times and one for their traffic.
func (s *slowSite) compare(name string) []harness.Row {
	outside := append(s.otherZones(s.zone), beyond)
	directMB, mirrorMB := s.narrow([]string{beyond}, control), s.narrow(outside, s.zone)
	seconds := harness.Row{What: name + ", s"}
	traffic := harness.Row{What: name + ", MB"}

	ctx, stopBreaking := context.WithCancel(s.T.Context())
	var background sync.WaitGroup
	background.Go(func() { seconds.Peer = s.download(control, s.upstreamURL) })
	if s.breakEvery > 0 {
		background.Go(func() { s.breakLink(ctx, outside) })
	} else {
		seconds.Aim = harness.Aim{Text: "≤ 1.25 times", Met: func(_, ratio float64) bool { return ratio <= 1.25 }}
		traffic.Aim = seconds.Aim
	}

	if s.first != nil {
		s.download(s.zoneOf[s.first], s.first.URL)
	}
	seconds.Mirror = s.download(s.zone, s.proxy.URL)
	stopBreaking()
	background.Wait()

	// A second copy counts too, even if it arrives after the build.
	s.waitForIdleLink(mirrorMB)
	traffic.Peer, traffic.Mirror = harness.Samples{directMB()}, harness.Samples{mirrorMB()}
	s.T.Logf("%v s and %v MB; without a mirror, %v s and %v MB; elections: %d",
		seconds.Mirror, traffic.Mirror, seconds.Peer, traffic.Peer, s.elected())
	return []harness.Row{seconds, traffic}
}

// narrow limits the traffic into a zone. The result counts its megabytes, with TCP/IP's overhead.
func (s *slowSite) narrow(outside []string, zone string) (carried func() float64) {
	rate := s.mbits * 1e6
	queue := rate / 8 / 4 // a quarter of a second
	s.net.Share(outside, []string{zone}, wannet.Policy{Delay: farAway.Delay, Rate: rate, Queue: queue})
	s.net.Share([]string{zone}, outside, farAway)

	total := func() (size int64) {
		for _, from := range outside {
			size += s.net.Between(from, zone).Delivered.Bytes
		}
		return size
	}
	before := total()
	return func() float64 { return float64(total()-before) / 1e6 }
}

func (s *slowSite) breakLink(ctx context.Context, outside []string) {
	for task.Sleep(ctx, s.breakEvery) {
		for _, from := range outside {
			s.net.Reset(from, s.zone)
		}
	}
}

// waitForIdleLink waits up to a minute until the link carries less than 200 KB in 5 s.
func (s *slowSite) waitForIdleLink(carried func() float64) {
	for range 12 {
		before := carried()
		task.Sleep(s.T.Context(), 5*time.Second)
		if carried()-before < 0.2 {
			return
		}
	}
	s.T.Error("the link is still busy a minute after the build")
}

// download runs the build in a zone with empty caches. It returns the seconds, or nil on failure.
func (s *slowSite) download(zone, proxy string) harness.Samples {
	args := []string{"mod", "download"}
	for _, m := range s.modules {
		args = append(args, m.String())
	}

	ctx, cancel := context.WithTimeout(s.T.Context(), 4*time.Minute)
	defer cancel()
	cmd := s.hosts[zone+"-client"].Command(ctx, "go", args...)
	cmd.Dir = s.T.TempDir()
	cmd.Env = slices.Concat(s.Env(), s.Client, []string{"GOMAXPROCS=12", "GOPROXY=" + proxy, "GOSUMDB=" + s.DB.Key(),
		"GOPATH=" + cmd.Dir, "GOFLAGS=-modcacherw", "GOENV=off", "GOTOOLCHAIN=local"})

	begin := time.Now()
	out, err := cmd.CombinedOutput()
	seconds := time.Since(begin).Seconds()
	if err != nil {
		s.T.Errorf("the build in %s fails after %.0f s: %v\n%s", zone, seconds, err, out)
		return nil
	}
	return harness.Samples{seconds}
}
