package mirror

import (
	"context"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest"
)

func passing(cf *setup) { cf.PassThrough = true }

// uncommittedAnswer expects an answer that is marked as uncommitted and not cacheable.
func (n *node) uncommittedAnswer(path, part string, edit ...func(*http.Request)) string {
	n.t.Helper()
	a := n.want(path, 200, part, edit...)
	h := a.header
	if h.Get("Cache-Control") != "no-store" || h.Get("Modmirror-Committed") != "false" || h.Get("Etag") != "" || h.Get("Accept-Ranges") != "" || h.Get("Content-Range") != "" {
		n.t.Errorf("GET %s at %s: %v", path, name(n.id), h)
	}
	return a.body
}

// commitAll commits the pending artifacts.
func (n *node) commitAll() {
	n.t.Helper()
	if !n.fetcher.CommitOnce(n.t.Context()) {
		n.t.Fatalf("artifacts are still pending: %+v", n.fetcher.Backlog())
	}
}

// intents returns the number of pending artifacts.
func (n *node) intents() int { return n.fetcher.Backlog().Files }

// Without a quorum, every node serves verified artifacts and marks them. With a quorum again, they
// are committed once.
func TestPassThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		for _, k := range []string{"info", "mod", "zip"} {
			for _, n := range c.nodes {
				body := n.uncommittedAnswer(helloPath+"v1.0.0."+k, "")
				if k != "info" && body != string(c.up.Artifact(helloV, map[string]artifact.Kind{"mod": artifact.Mod, "zip": artifact.Zip}[k])) {
					t.Errorf("%s: other bytes", k)
				}
			}
		}
		n := c.nodes[1]
		asked := len(c.up.Requests())
		n.uncommittedAnswer(zipPath, "PK", func(r *http.Request) { r.Header.Set("Range", "bytes=0-3") })
		if a := n.get(zipPath, func(r *http.Request) { r.Method = "HEAD" }); a.body != "" || a.header.Get("Modmirror-Committed") != "false" {
			t.Errorf("HEAD: %v", a)
		}
		n.want("/cached-only"+zipPath, 404, "")
		if got := len(c.up.Requests()); got != asked {
			t.Errorf("%d more questions to the upstream for what waits here", got-asked)
		}
		if got := n.metric("uncommitted_answers_total"); got != 5 {
			t.Errorf("%v answers counted", got)
		}
		if n.intents() != 3 {
			t.Errorf("%d intents", n.intents())
		}
		c.set(func() { c.quorum = true })
		for _, n := range c.nodes {
			n.commitAll()
			if n.intents() != 0 {
				t.Errorf("%d intents after the commit", n.intents())
			}
		}
		for _, n := range c.nodes {
			if a := n.want(zipPath, 200, "PK"); a.header.Get("Modmirror-Committed") != "" || a.header.Get("Etag") == "" {
				t.Errorf("after the commit: %v", a.header)
			}
		}
	})
}

// Passthrough also works if no peer can take a copy.
func TestPassThroughAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum, c.down[1], c.down[2] = false, true, true })
		c.nodes[0].uncommittedAnswer(zipPath, "PK")
		c.set(func() { c.quorum = true })
		if c.nodes[0].fetcher.CommitOnce(t.Context()) {
			t.Error("committed without copies")
		}
		c.set(func() { clear(c.down) })
		c.nodes[0].commitAll()
		c.nodes[1].want(zipPath, 200, "PK")
	})
}

// With "fail", a lost quorum is an outage, and no artifact is pending.
func TestQuorumLossFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.set(func() { c.quorum = false })
		for _, n := range c.nodes {
			n.want(zipPath, 503, "no majority of the voters")
			if n.intents() != 0 {
				t.Error("something is kept")
			}
		}
	})
}

// Bytes that fail the check are not passed through.
func TestPassThroughIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		c.up.Tamper(helloV, artifact.Zip, func([]byte) []byte {
			return mirrortest.Zip(helloV, map[string]string{"go.mod": "module example.com/hello\n"})
		})
		for _, n := range c.nodes {
			n.want(zipPath, 403, "checksum mismatch")
			if n.intents() != 0 {
				t.Error("something is kept")
			}
		}
	})
}

// A pending file of an earlier release is not trusted. It is removed, and the artifact is fetched
// again.
func TestPendingIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		n := c.nodes[0]
		n.uncommittedAnswer(zipPath, "PK")
		dir := filepath.Join(n.dir, "pending")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, strings.Repeat("0", 64)+".json"), []byte(`{"kind":3}`), 0o600); err != nil {
			t.Fatal(err)
		}
		n.boot()
		if _, err := os.Stat(dir); !os.IsNotExist(err) || n.intents() != 0 {
			t.Errorf("after the restart %d publications wait, and %s is there: %v", n.intents(), dir, err)
		}
		c.up.Down(true)
		n.want(zipPath, 503, "")
		c.up.Down(false)
		n.uncommittedAnswer(zipPath, "PK")
		c.set(func() { c.quorum = true })
		n.commitAll()
		c.nodes[2].want(zipPath, 200, "PK")
	})
}

// A pending artifact whose blob is gone is dropped. The next request fetches it again.
func TestPendingWithoutBlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		n := c.nodes[0]
		n.uncommittedAnswer(zipPath, "PK")
		n.lose(artifact.RefOf(c.up.Artifact(helloV, artifact.Zip)))
		n.commitAll()
		if n.intents() != 0 {
			t.Error("it waits still")
		}
		n.uncommittedAnswer(zipPath, "PK")
	})
}

// If several nodes served an artifact uncommitted, the first commit wins. A conflicting one raises
// an alarm.
func TestPendingConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		zip := c.nodes[0].uncommittedAnswer(zipPath, "PK")
		c.up.Tamper(helloV, artifact.Zip, mirrortest.Repack)
		c.set(func() { c.owner = func(_ module.Version, asker int) int { return asker } })
		other := c.nodes[1].uncommittedAnswer(zipPath, "PK")
		if other == zip {
			t.Fatal("the test needs two forms of the zip")
		}
		evil := mirrortest.Zip(helloV, map[string]string{"go.mod": "module example.com/hello\n", "evil.go": "package evil\n"})
		c.up.Tamper(helloV, artifact.Zip, func([]byte) []byte { return evil })
		_, mod := c.up.Sums(helloV)
		c.sums.Set(helloV, mirrortest.ZipSum(evil), mod) // a database that forks
		c.nodes[2].uncommittedAnswer(zipPath, "PK")
		c.set(func() { c.quorum = true })
		c.nodes[0].spreadAnyway(artifact.RefOf([]byte(zip)))
		c.nodes[1].commitAll()
		c.nodes[2].commitAll()
		for _, n := range c.nodes {
			if n.want(zipPath, 200, "PK").body != zip {
				t.Errorf("%s serves something else", name(n.id))
			}
		}
		if got := c.nodes[1].metric("verification_failures_total", "conflict"); got != 0 {
			t.Errorf("%v alarms for other bytes of the same sum", got)
		}
		if got := c.nodes[2].metric("verification_failures_total", "conflict"); got != 1 {
			t.Errorf("%v alarms for another sum", got)
		}
	})
}

// spreadAnyway commits the pending artifacts of n, although the database has another record now.
func (n *node) spreadAnyway(artifact.Ref) {
	n.t.Helper()
	n.c.set(func() { n.c.enough = 0 })
	n.commitAll()
}

// CommitPending goes on by itself when the quorum is back.
func TestCommitPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, passing)
		c.set(func() { c.quorum = false })
		n := c.nodes[0]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var running sync.WaitGroup
		running.Go(func() { n.fetcher.CommitPending(ctx) })
		n.uncommittedAnswer(zipPath, "PK")
		wake := n.Wake()
		c.set(func() { c.quorum = true })
		<-wake
		c.nodes[1].want(zipPath, 200, "PK")
		cancel()
		running.Wait()
	})
}
