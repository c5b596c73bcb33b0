package server

import (
	"log/slog"
	"net"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.etcd.io/bbolt"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate"
	"modmirror/sumdb/sumdbtest"
)

// lateStream delays Raft's incoming connections until a given time.
type lateStream struct {
	replicate.Network
	from time.Time
}

func (s lateStream) Accept() (net.Conn, error) {
	time.Sleep(time.Until(s.from))
	return s.Network.Accept()
}

// A restarted node is not ready until a reachable leader has sent it the missed commits, however
// long that takes. Without a leader, it serves its stored modules after some seconds.
func TestReadyOnceCaughtUp(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	inZones(t, 1, nil, func(z *zones) {
		c1 := z.named("c1")
		readyAfter := func() time.Duration {
			begin := time.Now()
			c1.start()
			z.awaits("c1 is ready", func() bool { l := c1.serving(); return l != nil && l.n.ready(t.Context(), forReads) == nil })
			return time.Since(begin)
		}
		c1.stop()
		path := harness.ArtifactPath(z.add("m", 1, 100)[0], artifact.Mod)
		z.get(z.named("a1"), path)
		const late = 40 * time.Second
		c1.edit = func(c *replicate.Config) { c.Network = lateStream{c.Network, time.Now().Add(late)} }
		if took := readyAfter(); took < late {
			t.Errorf("it is ready after %v, without what was committed meanwhile", took)
		}
		c1.stop()
		c1.edit = nil
		for _, o := range []string{"a1", "b1"} {
			z.named(o).fail(false)
		}
		if took := readyAfter(); took > 2*10*time.Second {
			t.Errorf("a node that nobody answers is ready after %v", took)
		}
		z.get(c1, path)
	})
}

func TestStatusSaysDraining(t *testing.T) {
	c := config.Node{DataDir: t.TempDir(), Offline: true, SumDB: []string{sumdbtest.New(harness.DatabaseName).Key()}, ListTTL: time.Minute, NotFoundTTL: time.Second}
	n, err := Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	if st := n.reporter.status(t.Context()); st.Ready != "ok" || st.Writes != "ok" {
		t.Errorf("ready %q, writes %q", st.Ready, st.Writes)
	}
	n.mirror.Drain()
	if st := n.reporter.status(t.Context()); !strings.Contains(st.Ready, "draining") {
		t.Errorf("while draining: ready %q", st.Ready)
	}
}

func TestWritableNeedsALeader(t *testing.T) {
	for want, st := range map[string]replicate.Status{
		"":          {Leader: "x"},
		"no leader": {},
		"disk":      {Leader: "x", Fault: "disk"},
		"two":       {Leader: "x", Frozen: []string{"sum.example.org"}},
	} {
		if err := checkCanCommit(st); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
			t.Errorf("writable(%+v) = %v, want %q", st, err, want)
		}
	}
}

// A catalog with a lost row is reported on /readyz soon after the start. The node answers 503 for
// versions that it cannot find, and for the feed. No answer names the module, which may be private.
func TestDamagedCatalogIsNotReady(t *testing.T) {
	s := harness.NewSite(t)
	s.Add("example.com/kept@v1.0.0\n-- go.mod --\nmodule example.com/kept\n")
	p := s.Start()
	s.WantStatus(p, "/example.com/kept/@v/v1.0.0.mod", 200)
	if err := p.Stop(time.Minute); err != nil {
		t.Fatal(err)
	}
	db, err := bbolt.Open(filepath.Join(s.Data, "catalog.db"), 0o600, nil)
	if err != nil {
		t.Fatal(err)
	}
	if err := db.Update(func(tx *bbolt.Tx) error { return tx.Bucket([]byte("m")).Delete([]byte("example.com/kept@v1.0.0")) }); err != nil {
		t.Fatal(err)
	}
	if err := db.Close(); err != nil {
		t.Fatal(err)
	}
	c := config.Node{DataDir: s.Data, Offline: true, SumDB: []string{s.DB.Key()}, ListTTL: time.Minute, NotFoundTTL: time.Second}
	n, err := Open(t.Context(), c, slog.New(slog.DiscardHandler))
	if err != nil {
		t.Fatal(err)
	}
	defer n.Close()
	poll.WaitFor(t, "the damage", func() bool { return n.ready(t.Context(), forReads) != nil })
	for path, want := range map[string]string{"/readyz": "the catalog is damaged", "/status": "the catalog is damaged", "/example.com/other/@v/v1.0.0.mod": "the catalog is damaged",
		"/index": "use another node of its cluster"} {
		w := httptest.NewRecorder()
		n.port.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if (w.Code != 503) != (path == "/status") || !strings.Contains(w.Body.String(), want) || strings.Contains(w.Body.String(), "example.com/kept") {
			t.Errorf("%s: %d %q, want %q", path, w.Code, w.Body, want)
		}
	}
}
