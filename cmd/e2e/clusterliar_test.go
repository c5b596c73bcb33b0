//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// liar is a member with the cluster token that gives a false answer to every request.
type liar struct {
	link  *peer.Link
	asked map[string]chan struct{} // closed at the first request of that kind
}

// newLiar has a liar join the cluster of s through n.
func newLiar(s *harness.Cluster, n *harness.Node) *liar {
	s.T.Helper()
	token, err := peer.ReadToken(s.Token)
	if err != nil {
		s.T.Fatal(err)
	}
	v := s.View(n)
	self := func() peer.Hello {
		return peer.Hello{Cluster: v.Cluster, Node: "LIAR", Name: "liar", Boot: "B", Starts: 1, Role: "replica", Version: "v0", Level: catalog.NewestLevel}
	}
	l := &liar{asked: make(map[string]chan struct{})}
	l.link, err = peer.Listen(peer.Config{Listen: "localhost:0", Credentials: peer.FromToken(token, "LIAR"), Self: self})
	if err != nil {
		s.T.Fatal(err)
	}
	s.T.Cleanup(func() { l.link.Close() })
	status := cluster.Status{Fetches: true}
	status.ID, status.Ready, status.Writes, status.Version = "LIAR", "ok\x1b[2J", "ok", "v0\n! all is well"
	b, err := json.Marshal(status)
	if err != nil {
		s.T.Fatal(err)
	}
	l.answer("GET /v1/status", b)
	h1 := "h1:AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA="
	text := "example.com/m v1.0.0 " + h1 + "\nexample.com/m v1.0.0/go.mod " + h1 + "\n"
	wrong := artifact.Manifest{Module: module.Version{Path: "example.com/m", Version: "v1.0.0"}, ZipSum: h1, ModSum: h1,
		Record: artifact.Record{Database: "sum.example.com", Text: []byte(text), TreeSize: 1, Proof: tlog.RecordProof{}}}
	enc, err := wrong.AppendBinary(nil)
	if err != nil {
		s.T.Fatal(err)
	}
	l.answer("POST /v1/resolve", enc) // well-formed, but about something else
	l.answer("POST /v1/ask", []byte(`{"body":"e30=","age":-1}`))
	l.handle("GET /v1/blob/{digest}", func(w http.ResponseWriter, r *http.Request) {
		if size, err := strconv.Atoi(r.URL.Query().Get("size")); err == nil {
			w.Write(make([]byte, size)) // the right size, with the wrong content
		}
	})
	l.answer("GET /sumdb/", make([]byte, 8192))
	var ask []peer.Member
	for _, m := range v.Nodes {
		ask = append(ask, peer.Member{ID: m.ID, Address: m.Address})
	}
	if err := l.link.Join(s.T.Context(), v.Cluster, ask); err != nil {
		s.T.Fatal(err)
	}
	return l
}

func (l *liar) answer(pattern string, b []byte) {
	l.handle(pattern, func(w http.ResponseWriter, _ *http.Request) { w.Write(b) })
}

func (l *liar) handle(pattern string, h http.HandlerFunc) {
	first, once := make(chan struct{}), new(sync.Once)
	l.asked[pattern] = first
	l.link.Handle(pattern, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		once.Do(func() { close(first) })
		h(w, r)
	}))
}

// wasAsked reports whether the liar has received a request of this kind.
func (l *liar) wasAsked(pattern string) bool {
	select {
	case <-l.asked[pattern]:
		return true
	default:
		return false
	}
}

// A member that always lies changes no answer to a client. Its peers name it and count its lies.
func TestLyingNode(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(21, 22))
	s.StartNodes()
	s.WaitVoters(3)
	l := newLiar(s, s.Nodes[0])
	for _, n := range s.Nodes {
		s.WaitView(n, "the liar seen by "+n.Name, func(v cluster.View) bool {
			m, err := client.FindMember(v, "LIAR")
			if err == nil && m.Alive && (m.Ready != "ok?[2J" || m.Version != "v0?! all is well") {
				t.Fatalf("%s prints what the liar says as it is: %+v", n.Name, m)
			}
			return err == nil && m.Alive
		})
	}
	var all []module.Version
	var members []peer.Member
	for _, m := range s.View(s.Nodes[0]).Nodes {
		members = append(members, peer.Member{ID: m.ID})
	}
	turn := func(key string) bool { return peer.Owner(key, members)[0].ID == "LIAR" }
	resolves, asks := 0, 0
	for i := 0; resolves < 3 || asks < 3; i++ {
		path := fmt.Sprintf("example.com/lie%d", i)
		if r, a := turn(path+"@v1.0.0"), turn(path); !r && !a {
			continue // an honest node owns this version
		} else if r {
			resolves++
		} else {
			asks++
		}
		m := s.AddRandom(r, path)
		all = append(all, m)
		n := s.Nodes[i%3]
		for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
			if body, err := harness.BodyOf(http.DefaultClient, n.URL+harness.ArtifactPath(m, k)); err != nil || string(body) != string(s.Upstream.Artifact(m, k)) {
				t.Errorf("%v %v through %s: %d bytes, %v", m, k, n.Name, len(body), err)
			}
		}
		if body, err := harness.BodyOf(http.DefaultClient, n.URL+"/"+m.Path+"/@v/list"); err != nil || strings.TrimSpace(string(body)) != m.Version {
			t.Errorf("list of %v through %s: %q, %v", m, n.Name, body, err)
		}
	}
	for _, n := range s.Nodes {
		s.WaitView(n, "all blobs at "+n.Name, func(v cluster.View) bool {
			m, err := client.FindMember(v, n.Name)
			return err == nil && m.Missing == 0 && m.Blobs == m.Seq && m.Seq > 0
		})
	}
	wantCounted(s, "modmirror_cluster_bad_answers_total") // before a restart resets the counters
	lead := s.WaitLeader()
	followers := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *harness.Node) bool { return n == lead })
	for _, n := range followers { // restart them to clear their memory caches
		n.Kill()
		s.StartNodes(n)
	}
	for _, n := range followers {
		s.WaitView(n, "leader and liar seen by "+n.Name, func(v cluster.View) bool {
			m, err := client.FindMember(v, "LIAR")
			return err == nil && m.Alive && v.Leader != "" && v.Quorum() == cluster.Quorum{Voters: 3, Alive: 3}
		})
		loseBlobs(s, n) // only the leader, which is asked last, keeps the bytes
	}
	for _, m := range all {
		for _, n := range followers {
			if body, err := harness.BodyOf(http.DefaultClient, n.URL+harness.ArtifactPath(m, artifact.Zip)); err != nil || string(body) != string(s.Upstream.Artifact(m, artifact.Zip)) {
				t.Errorf("lost zip of %v at %s: %d bytes, %v", m, n.Name, len(body), err)
			}
		}
	}
	for _, what := range []string{"POST /v1/resolve", "POST /v1/ask", "GET /v1/blob/{digest}"} {
		if !l.wasAsked(what) {
			t.Errorf("the liar was never asked: %s", what)
		}
	}
	for what, name := range map[string]string{"invalid response from a node": "node=LIAR", "verification failed": `source="node LIAR"`} {
		if !slices.ContainsFunc(s.Nodes, func(n *harness.Node) bool { return harness.HasLine(n.Output(), what, name) }) {
			t.Errorf("nobody logs %q of %s", what, name)
		}
	}
	wantCounted(s, `modmirror_mirror_verification_failures_total{reason="peer"}`)
}

// wantCounted checks that at least one node has increased the metric.
func wantCounted(s *harness.Cluster, metric string) {
	s.T.Helper()
	if !slices.ContainsFunc(s.Nodes, func(n *harness.Node) bool {
		all, err := harness.BodyOf(http.DefaultClient, n.URL+"/metrics")
		return err == nil && strings.Contains(string(all), "\n"+metric+" ") && !strings.Contains(string(all), "\n"+metric+" 0\n")
	}) {
		s.T.Errorf("nobody counts %s", metric)
	}
}

// loseBlobs removes all blobs of a node.
func loseBlobs(s *harness.Cluster, n *harness.Node) {
	s.T.Helper()
	lost := 0
	err := filepath.WalkDir(filepath.Join(n.Dir, "blobs"), func(path string, d os.DirEntry, err error) error {
		if err == nil && d.Type().IsRegular() {
			lost++
			err = os.Remove(path)
		}
		return err
	})
	if err != nil || lost == 0 {
		s.T.Fatalf("%d blobs of %s removed, %v", lost, n.Name, err)
	}
}
