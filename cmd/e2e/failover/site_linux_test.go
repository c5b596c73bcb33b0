//go:build wan

package failover

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
	"modmirror/mirror/upstream/git/gittest"
	"modmirror/replicate/replicatetest/wannet"
)

// The zones without a member of the cluster.
const (
	internet = "internet" // the upstream with its checksum database, and the git host
	branch   = "branch"   // the edge
	alone    = "alone"    // the single node
)

const (
	diskSize = 2 << 30 // the size of each node's tmpfs
	listTTL  = 2 * time.Second
)

// site is a cluster with one node and one load balancer in each of three zones. An edge in a fourth
// zone uses the first balancer. All connections have TLS.
type site struct {
	*harness.Company
	net   *wannet.Net
	hosts map[string]*wannet.Host
	link  wannet.Policy // between any two zones, while there is no failure
	ca    *harness.Authority
	dns   map[*harness.Node]*nameserver

	git               *gittest.Host
	upstream, gitHost *source
	zones             []*zone
	edge, single      *harness.Node
	entrances         []entrance
	clientToken       string
}

// zone is a datacenter.
type zone struct {
	name string
	node *harness.Node
}

// entrance is a server that builds use as their GOPROXY.
type entrance struct {
	name, addr string
	clients    *wannet.Host // runs the go commands, in the server's zone
	direct     *zone        // the zone whose node this is; nil for a balancer or the edge

	token, sumDB string // the client's token and GOSUMDB, if they differ from the cluster's
}

// source is a server on the internet that can fail. It always fails for a module named "broken".
type source struct {
	*harness.Spoiler
	delay atomic.Int64 // of each response, in nanoseconds
}

// newSite starts the network and the sources.
func newSite(t *testing.T, seed uint64) *site {
	network, err := wannet.New(wannet.Config{Seed: seed})
	if err != nil {
		t.Fatalf("this test needs root, network namespaces and TUN devices:\n%v", err)
	}
	s := &site{Company: harness.NewCompany(t, 0), net: network, hosts: map[string]*wannet.Host{}, git: gittest.New(t)}
	t.Cleanup(func() { s.check(network.Close()) })
	t.Cleanup(s.saveLogs)

	// The nodes choose Raft's LAN timeouts with an even seed, and its WAN timeouts with an odd one.
	s.link.Delay = []time.Duration{2 * time.Millisecond, 25 * time.Millisecond}[seed%2]

	s.Bin = *binary
	s.addHosts()
	s.startNameservers()
	s.healNetwork()
	s.startSources(seed)
	s.AddPublic("stored")
	return s
}

func (s *site) check(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatal(err)
	}
}

// addHosts creates the machines, and one certificate for all of them.
func (s *site) addHosts() {
	var ips []net.IP
	add := func(name, zone string) *wannet.Host {
		h, err := s.net.Host(name, zone)
		s.check(err)
		s.hosts[name], ips = h, append(ips, h.Addr().AsSlice())
		return h
	}
	addNode := func(name, zone string) *harness.Node {
		h := add(name, zone)
		add(zone+"-clients", zone)
		return &harness.Node{Name: name, At: h, Dir: filepath.Join(s.Dir, name),
			Listen: h.Addr().String() + ":3000", Peer: h.Addr().String() + ":3001"}
	}

	for _, number := range []string{"1", "2", "3"} {
		z := &zone{name: "z" + number, node: addNode("n"+number, "z"+number)}
		s.zones, s.Nodes = append(s.zones, z), append(s.Nodes, z.node)
	}
	s.edge, s.single = addNode("edge", branch), addNode("single", alone)
	add("upstream", internet)
	add("git", internet)

	s.ca = harness.NewAuthority(s.T, s.Dir)
	s.ca.Issue("server", s.ca.Cert.NotAfter, ips...)
	s.Client = s.ca.Env()
}

// healNetwork ends every partition.
func (s *site) healNetwork() {
	all := []string{"z1", "z2", "z3", branch, alone, internet}
	for i, a := range all {
		for _, b := range all[:i] {
			s.net.Both(a, b, s.link)
		}
	}

	for a := range s.hosts {
		for b := range s.hosts {
			if a != b {
				s.net.Unset(a, b)
			}
		}
	}
}

func (s *site) startSources(seed uint64) {
	start := func(h *wannet.Host, next http.Handler) *source {
		src := new(source)
		src.Spoiler = harness.NewSpoiler(s.T, harness.SpoilerConfig{
			Certificate: s.ca.Server(h.Name(), h.Name()+domain),
			Seed:        seed,
			Listen:      func() (net.Listener, error) { return h.Listen("tcp", h.Addr().String()+":8443") },
			Next: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if strings.Contains(r.URL.Path, "/broken") {
					http.Error(w, "this module is broken", http.StatusInternalServerError)
				} else if task.Sleep(r.Context(), time.Duration(src.delay.Load())) {
					next.ServeHTTP(w, r)
				}
			}),
		})
		src.URL = "https://" + h.Name() + domain + ":8443"
		return src
	}
	s.upstream, s.gitHost = start(s.hosts["upstream"], s.Upstream), start(s.hosts["git"], s.git.Mux)
}

func (s *site) startNodes() {
	config := fmt.Sprintf("private: [{match: %s/*/*, git: '%s/{path}', user: mirror, password-file: %s}]\n",
		harness.GitHost, s.gitHost.URL, s.Write("password", gittest.Password))
	s.Source = []string{"--upstream", s.upstream.URL, "--config", s.Write("modmirror.yaml", config)}

	for _, z := range s.zones {
		n := z.node
		s.check(os.Mkdir(n.Dir, 0o700))
		s.check(unix.Mount("tmpfs", n.Dir, "tmpfs", 0, fmt.Sprint("mode=700,size=", diskSize)))
		s.T.Cleanup(func() { s.check(unix.Unmount(n.Dir, unix.MNT_DETACH)) })

		n.Extra = append(n.Extra, "--zone", z.name, s.KeyFlag())
		s.launch(n, s.Args(n)...)
		s.entrances = append(s.entrances,
			entrance{name: n.Name, addr: n.Listen, clients: s.hosts[z.name+"-clients"], direct: z})
	}

	s.waitForWrites(s.Nodes...)
	s.WaitVoters(len(s.Nodes))
	s.WaitTreeSize(s.Nodes[0].Process)
	s.clientToken = s.addToken("ci")
}

// launch starts a node or the edge.
func (s *site) launch(n *harness.Node, args ...string) {
	n.Env = slices.Concat(s.Client, []string{gittest.NoFsync, noProxy,
		"MODMIRROR_RETRY_FOR=" + retry.DefaultWindow.String(), "MODMIRROR_FAULTS=" + n.Dir + ".faults"})
	s.LaunchWith(n, append(args, "--sumdb", s.DB.Key(), "--list-ttl", listTTL.String(),
		"--listen-cert", "server.pem", "--listen-key", "server.key")...)
	n.URL, n.Client = "https://"+n.Listen, s.clientAt(s.hosts[n.Name])
}

// noProxy undoes [harness.NoInternet]. The hosts have no route out of their network anyway.
const noProxy = "HTTPS_PROXY="

func (s *site) clientAt(h *wannet.Host) *http.Client {
	roots := x509.NewCertPool()
	roots.AddCert(s.ca.Cert)
	client := &http.Client{Transport: &http.Transport{DialContext: h.Dial, TLSClientConfig: &tls.Config{RootCAs: roots}}}
	s.T.Cleanup(client.CloseIdleConnections)
	return client
}

func (s *site) addToken(name string, flags ...string) string {
	n := s.Nodes[0]
	args := append([]string{"token", "add", name, "--read", harness.GitHost}, flags...)
	token, err := n.Command(s.T.Context(), s.Cluster, s.ArgsFor(n, args...)...).Output()
	s.check(err)
	return strings.TrimSpace(string(token))
}

// startBalancers runs the files of deploy/balancer. Each balancer knows all nodes.
func (s *site) startBalancers() {
	pem, key := filepath.Join(s.Dir, "server.pem"), filepath.Join(s.Dir, "server.key")
	s.check(os.Link(key, pem+".key")) // where HAProxy looks for it
	nodes := []string{s.Nodes[0].Listen, s.Nodes[1].Listen, s.Nodes[2].Listen}

	for i, program := range []string{"haproxy", "nginx", "haproxy"} {
		h := s.hosts[s.zones[i].name+"-clients"]
		addr := h.Addr().String() + ":443"
		edits := []string{
			"/etc/haproxy/tls.crt", pem,
			"listen 80", fmt.Sprintf("listen %s ssl; ssl_certificate %s; ssl_certificate_key %s", addr, pem, key),
		}
		if i == 2 {
			edits = append(edits, "src,crc32", "rand")
		}

		name := program + "-" + s.zones[i].name
		log, err := os.Create(filepath.Join(s.Dir, name+".log"))
		s.check(err)
		path, args := harness.BalancerCommand(s.T, program, addr, nodes, s.ca, edits...)
		cmd := h.Command(s.T.Context(), path, args...)
		cmd.Stderr = log
		s.check(cmd.Start())
		s.check(log.Close())
		s.T.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it

		balancer := harness.Process{URL: "https://" + addr, Client: s.clientAt(h)}
		s.check(balancer.WaitReady(time.Minute))
		s.entrances = append(s.entrances, entrance{name: name, addr: addr, clients: h})
	}
}

func (s *site) startEdge() {
	s.launch(s.edge, "--data-dir", s.edge.Dir, "--cache-size", "1GB",
		"--edge", "https://"+s.hosts["z1-clients"].Addr().String(),
		"--edge-token-file", s.Write("edge-token", s.addToken("branch", "--edge")))
	s.waitForWrites(s.edge)
	s.WaitTreeSize(s.edge.Process)
	s.entrances = append(s.entrances, entrance{name: "edge", addr: s.edge.Listen, clients: s.hosts[branch+"-clients"]})
}

// waitForWrites waits until the nodes can store new versions.
func (s *site) waitForWrites(nodes ...*harness.Node) {
	s.T.Helper()
	for _, n := range nodes {
		var err error
		s.WaitFor("writes at "+n.Name, func() bool {
			_, err = harness.BodyOf(n.HTTP(), n.URL+"/readyz?writes")
			return err == nil
		}, func() string { return err.Error() })
	}
}

// saveLogs keeps the logs of all processes if the test has failed.
func (s *site) saveLogs() {
	if !s.T.Failed() {
		return
	}

	dir, err := os.MkdirTemp("", "failover-logs-")
	s.check(err)
	logs, err := filepath.Glob(filepath.Join(s.Dir, "*.log"))
	s.check(err)
	for _, log := range logs {
		s.check(os.Rename(log, filepath.Join(dir, filepath.Base(log))))
	}
	s.T.Logf("the logs are in %s", dir)
}
