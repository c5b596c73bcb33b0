//go:build wan

package wan

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
	"modmirror/replicate/replicatetest/wannet"
)

var binary = flag.String("wan.binary", "", "the absolute path of a modmirror to test in place of this tree")

// wanSite is a cluster with nodes in several distant zones. Each zone has its own link to the
// upstream, and a host for clients.
type wanSite struct {
	*harness.Cluster
	net    *wannet.Net
	zones  []string
	hosts  map[string]*wannet.Host
	zoneOf map[*harness.Node]string
	seeds  []string // addresses that --join names: the first node of each zone

	profile string // the --raft-profile of all nodes

	making sync.Mutex // guards r and made, the number of modules
	r      *rand.Rand
	made   int
}

// The links between two zones, and from a zone to the upstream, which has a zone of its own.
var (
	farAway   = wannet.Policy{Delay: 40 * time.Millisecond, Rate: 200e6, Queue: 2 << 20}
	toSources = wannet.Policy{Delay: 10 * time.Millisecond, Rate: 500e6, Queue: 2 << 20}
)

const beyond = "beyond" // the zone of the upstream

// newWANSite makes a cluster that is not started: three nodes in each of the zones z1, z2 and z3.
// They have the long timeouts of the wan profile.
func newWANSite(t *testing.T, seed uint64) *wanSite {
	t.Helper()
	return newSite(t, seed, 3, "wan")
}

// newDefaultSite is like newWANSite, but has one node in each zone, with the default timeouts.
func newDefaultSite(t *testing.T, seed uint64) *wanSite {
	t.Helper()
	return newSite(t, seed, 1, "auto")
}

func newSite(t *testing.T, seed uint64, perZone int, profile string) *wanSite {
	t.Helper()
	if err := wannet.Check(); err != nil {
		t.Fatalf("these tests need root, network namespaces and TUN devices:\n%v", err)
	}
	network, err := wannet.New(wannet.Config{Seed: seed})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { // runs after the cleanup of all processes on the network
		if err := network.Close(); err != nil {
			t.Error(err)
		}
	})
	s := &wanSite{Cluster: harness.NewCluster(t, 0), net: network, hosts: map[string]*wannet.Host{}, zoneOf: map[*harness.Node]string{},
		profile: profile, r: rand.New(rand.NewPCG(seed, 0))}
	if s.Bin = *binary; s.Bin == "" {
		s.UsePlainBinary()
	}
	s.AddTestModules()
	s.serveUpstream()
	for _, zone := range []string{"z1", "z2", "z3"} {
		s.addZone(zone, perZone)
	}
	s.calmWeather()
	return s
}

// addHost adds a host to the network.
func (s *wanSite) addHost(name, zone string) *wannet.Host {
	s.T.Helper()
	h, err := s.net.Host(name, zone)
	if err != nil {
		s.T.Fatal(err)
	}
	s.hosts[name] = h
	return h
}

// serveUpstream has the upstream answer on a host of its own.
func (s *wanSite) serveUpstream() {
	s.T.Helper()
	h := s.addHost("upstream", beyond)
	ln, err := h.Listen("tcp", h.Addr().String()+":80")
	if err != nil {
		s.T.Fatal(err)
	}
	server := &http.Server{Handler: s.Upstream, ReadHeaderTimeout: time.Minute}
	done := make(chan struct{})
	go func() { defer close(done); _ = server.Serve(ln) }() // Serve returns after Close
	s.T.Cleanup(func() { _ = server.Close(); <-done })
	s.Source = []string{"--upstream", "http://" + ln.Addr().String(), "--sumdb", s.DB.Key()}
}

// addZone adds a zone of nodes, and a host for clients. The zone's first node is a founder of the
// cluster.
func (s *wanSite) addZone(zone string, size int) {
	s.T.Helper()
	s.zones = append(s.zones, zone)
	for i := range size {
		s.addWANNode(zone, string(rune('a'+i)))
	}
	s.seeds = append(s.seeds, s.inZone(zone)[0].Peer)
	s.addHost(zone+"-client", zone)
}

// addWANNode adds a node to a zone. It is not started.
func (s *wanSite) addWANNode(zone, letter string) *harness.Node {
	s.T.Helper()
	h := s.addHost(zone+letter, zone)
	addr := h.Addr().String()
	n := &harness.Node{Name: zone + letter, At: h, Listen: addr + ":3000", Peer: addr + ":3001"}
	n.Dir = filepath.Join(s.Dir, n.Name)
	n.Extra = []string{"--zone", zone}
	s.zoneOf[n] = zone
	s.Nodes = append(s.Nodes, n)
	return n
}

// inZone returns the nodes of a zone.
func (s *wanSite) inZone(zone string) (out []*harness.Node) {
	for _, n := range s.Nodes {
		if s.zoneOf[n] == zone {
			out = append(out, n)
		}
	}
	return out
}

// others returns the nodes of all other zones.
func (s *wanSite) others(zone string) (out []*harness.Node) {
	for _, n := range s.Nodes {
		if s.zoneOf[n] != zone {
			out = append(out, n)
		}
	}
	return out
}

// otherZones returns all zones with nodes, except the given one.
func (s *wanSite) otherZones(zone string) (out []string) {
	for _, z := range s.zones {
		if z != zone {
			out = append(out, z)
		}
	}
	return out
}

// calmWeather removes all faults from the network.
func (s *wanSite) calmWeather() {
	for i, a := range s.zones {
		s.net.Both(a, beyond, toSources)
		for _, b := range s.zones[:i] {
			s.net.Both(a, b, farAway)
		}
	}
}

// between sets the policy of all links between zones, in both directions.
func (s *wanSite) between(p wannet.Policy) {
	for i, a := range s.zones {
		for _, b := range s.zones[:i] {
			s.net.Both(a, b, p)
		}
	}
}

// cutOff disconnects a zone from all other zones and from the upstream.
func (s *wanSite) cutOff(zone string) {
	for _, other := range append([]string{beyond}, s.zones...) {
		if other != zone {
			s.net.Both(zone, other, wannet.Policy{Block: true})
		}
	}
}

// wanArgs returns the command line of a node. Only node-specific values differ.
func (s *wanSite) wanArgs(n *harness.Node) []string {
	args := []string{"--data-dir", n.Dir, "--node-id", n.Name, "--peer-listen", n.Peer, "--join", strings.Join(s.seeds, ","),
		"--cluster-token-file", s.Token, "--drain-delay", "0s", "--raft-profile", s.profile}
	if !slices.Contains(n.Extra, "replica") { // a replica cannot found a cluster
		args = append(args, "--bootstrap-expect", "3")
	}
	return slices.Concat(args, s.Source, n.Extra)
}

// startAll starts nodes, the founders first, and waits until they are ready.
func (s *wanSite) startAll(nodes ...*harness.Node) {
	s.T.Helper()
	for _, n := range nodes {
		s.LaunchWith(n, s.wanArgs(n)...)
	}
	for _, n := range nodes {
		if err := n.WaitReady(time.Minute); err != nil {
			s.T.Fatalf("%s: %v", n.Name, err)
		}
	}
}

// begin founds the cluster, with a voter in each zone unless seeds says otherwise, and adds the others.
func (s *wanSite) begin() {
	s.T.Helper()
	var first, rest []*harness.Node
	for _, n := range s.Nodes {
		if slices.Contains(s.seeds, n.Peer) {
			first = append(first, n)
		} else {
			rest = append(rest, n)
		}
	}
	s.startAll(first...)
	s.startAll(rest...)
	s.waitSameCatalog(time.Minute)
}

// nodeStatus returns the current status of a node.
func (s *wanSite) nodeStatus(n *harness.Node) (st api.Status, err error) {
	ctx, cancel := context.WithTimeout(s.T.Context(), 5*time.Second)
	defer cancel()
	b, err := s.body(ctx, n, "/status")
	if err != nil {
		return st, err
	}
	return st, json.Unmarshal(b, &st)
}

// body sends a request to a node from its own host, and returns the body of a 200.
func (s *wanSite) body(ctx context.Context, n *harness.Node, path string) ([]byte, error) {
	a, err := getVia(ctx, n.HTTP(), n.URL+path)
	if err == nil && a.Code != http.StatusOK {
		err = fmt.Errorf("GET %s of %s: %d %.300s", path, n.Name, a.Code, a.Body)
	}
	return a.Body, err
}

// getVia sends a GET with client.
func getVia(ctx context.Context, client *http.Client, url string) (a harness.Said, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return a, err
	}
	resp, err := client.Do(req)
	if err != nil {
		return a, err
	}
	defer resp.Body.Close()
	a.Body, err = io.ReadAll(resp.Body)
	a.Code, a.Committed = resp.StatusCode, resp.Header.Get("Modmirror-Committed") == ""
	return a, err
}

// waitSameCatalog waits until all nodes have the same catalog root and all blobs, and returns the
// time that this took.
func (s *wanSite) waitSameCatalog(limit time.Duration) time.Duration {
	s.T.Helper()
	begin := time.Now()
	var last string
	s.WaitWithin(limit, "agreement of all nodes", func() bool {
		last = s.difference()
		return last == ""
	}, func() string { return last })
	return time.Since(begin)
}

// difference describes how the nodes differ, or returns "".
func (s *wanSite) difference() string {
	var first api.Status
	for i, n := range s.Nodes {
		st, err := s.nodeStatus(n)
		if err != nil {
			return fmt.Sprintf("%s: %v", n.Name, err)
		}
		if i == 0 {
			first = st
		}
		if st.Node.Seq != first.Node.Seq || st.Node.Root != first.Node.Root || st.Node.Diverged != "" || st.Node.Leader == "" || st.Ready != "ok" || st.Writes != "ok" {
			return fmt.Sprintf("%s: %d:%v, leader %q, ready %s, writes %s, %s; %s has %d:%v", n.Name, st.Node.Seq, st.Node.Root, st.Node.Leader, st.Ready,
				st.Writes, st.Node.Diverged, s.Nodes[0].Name, first.Node.Seq, first.Node.Root)
		}
	}
	v := s.View(s.Nodes[0])
	v.Problems = slices.DeleteFunc(v.Problems, func(p string) bool { return strings.Contains(p, "its loss stops commits") }) // a test may intend this problem
	if len(v.Nodes) != len(s.Nodes) || len(v.Problems) > 0 {
		return fmt.Sprintf("%d members, %q", len(v.Nodes), v.Problems)
	}
	for _, m := range v.Nodes {
		if m.Seq != first.Node.Seq || m.Blobs != m.Seq || m.Missing != 0 {
			return fmt.Sprintf("%s holds all blobs of %d leaves, lacks %d, of %d", m.Name, m.Blobs, m.Missing, first.Node.Seq)
		}
	}
	return ""
}

// waitLeader returns the node that reports itself as the leader, and its term.
func (s *wanSite) waitLeader(among []*harness.Node) (lead *harness.Node, term uint64) {
	s.T.Helper()
	s.WaitFor("leader", func() bool {
		for _, n := range among {
			if st, err := s.nodeStatus(n); err == nil && st.Node.Role == "leader" && st.Node.Leader == st.Node.ID {
				lead, term = n, st.Node.Term
				return true
			}
		}
		return false
	}, func() string { return "" })
	return lead, term
}

// term returns the newest term that nodes know of.
func (s *wanSite) term() (t uint64) {
	s.T.Helper()
	for _, n := range s.Nodes {
		st, err := s.nodeStatus(n)
		if err != nil {
			s.T.Fatalf("%s: %v", n.Name, err)
		}
		t = max(t, st.Node.Term)
	}
	return t
}

// elected returns how often a node became the leader.
func (s *wanSite) elected() (n int) {
	for _, node := range s.Nodes {
		if node.Process != nil {
			n += strings.Count(node.Output(), "entering leader state")
		}
	}
	return n
}

// fresh adds a module with a zip of about size bytes to the upstream and the database. truth has
// the expected bytes of each artifact, by path.
func (s *wanSite) fresh(size int) (m module.Version, truth map[string][]byte) {
	s.T.Helper()
	s.making.Lock()
	defer s.making.Unlock()
	s.made++
	m = module.Version{Path: fmt.Sprintf("example.com/wan%d", s.made), Version: "v1.0.0"}
	var key [32]byte
	for i := range key {
		key[i] = byte(s.r.Uint32())
	}
	data := make([]byte, size)
	_, _ = rand.NewChaCha8(key).Read(data) // never fails
	mod := fmt.Sprintf("module %s\n\ngo 1.21\n", m.Path)
	s.Upstream.AddZip(m, mirrortest.Zip(m, map[string]string{"go.mod": mod, "data.bin": string(data)}), []byte(mod), nil)
	zipSum, modSum := s.Upstream.Sums(m)
	s.DB.Add(m, zipSum, modSum)
	s.DB.Grow(s.r.IntN(40)) // tiles have to be fetched, too
	truth = map[string][]byte{}
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		truth[harness.ArtifactPath(m, k)] = s.Upstream.Artifact(m, k)
	}
	return m, truth
}

// clientIn downloads and verifies versions with a go command with empty caches, on the client host
// of a zone.
func (s *wanSite) clientIn(zone, proxy string, ms ...module.Version) error {
	dir, err := os.MkdirTemp(s.Dir, "client-")
	if err != nil {
		return err
	}
	return s.DownloadAt(s.hosts[zone+"-client"], dir, proxy, requiring(ms...), "")
}

// requiring is the go.mod of a program that needs these versions.
func requiring(ms ...module.Version) string {
	var text strings.Builder
	text.WriteString("module app\n\ngo 1.21\n")
	for _, m := range ms {
		fmt.Fprintf(&text, "\nrequire %s %s\n", m.Path, m.Version)
	}
	return text.String()
}

// artifactPathsOf returns the paths that the go command requests for a version, in its order.
func artifactPathsOf(m module.Version) []string {
	return []string{harness.ArtifactPath(m, artifact.Info), harness.ArtifactPath(m, artifact.Mod), harness.ArtifactPath(m, artifact.Zip)}
}

// stopAndFsck shuts all nodes down cleanly, and runs fsck on their data directories.
func (s *wanSite) stopAndFsck(t *testing.T) {
	t.Helper()
	for _, n := range s.Nodes {
		if err := n.Stop(time.Minute); err != nil {
			t.Errorf("%s does not end in order: %v", n.Name, err)
			continue
		}
		cmd := exec.CommandContext(t.Context(), s.Bin, "fsck", "--data-dir", n.Dir)
		cmd.Env = s.Env()
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), "all is well") {
			t.Errorf("fsck of %s: %v\n%s", n.Name, err, out)
		}
	}
}

// crossed returns the traffic between each pair of zones, without that to the upstream.
func (s *wanSite) crossed() map[[2]string]wannet.Traffic {
	out := map[[2]string]wannet.Traffic{}
	for _, a := range s.zones {
		for _, b := range s.zones {
			if a != b {
				out[[2]string{a, b}] = s.net.Between(a, b)
			}
		}
	}
	return out
}

// arrivedIn returns the bytes that arrived in a zone from the other ones since before.
func arrivedIn(zone string, before, after map[[2]string]wannet.Traffic) (bytes int64) {
	for pair := range maps.Keys(after) {
		if pair[1] == zone {
			bytes += after[pair].Minus(before[pair]).Delivered.Bytes
		}
	}
	return bytes
}
