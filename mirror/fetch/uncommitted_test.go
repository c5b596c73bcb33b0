package fetch_test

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
	"modmirror/mirror/mirrortest/rig"
)

// commitAll commits the pending artifacts.
func commitAll(n *rig.Node) {
	n.T.Helper()
	if !n.Parts.Fetcher.CommitOnce(n.T.Context()) {
		n.T.Fatalf("artifacts are still pending: %+v", n.Parts.Fetcher.Backlog())
	}
}

// Without a quorum, every node serves verified artifacts and marks them. With a quorum again, they
// are committed once.
func TestPassThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		for _, k := range []string{"info", "mod", "zip"} {
			for _, n := range c.Nodes {
				body := n.UncommittedAnswer(rig.HelloPath+"v1.0.0."+k, "")
				if k != "info" && body != string(c.Up.Artifact(rig.HelloV, map[string]artifact.Kind{"mod": artifact.Mod, "zip": artifact.Zip}[k])) {
					t.Errorf("%s: other bytes", k)
				}
			}
		}
		n := c.Nodes[1]
		asked := len(c.Up.Requests())
		n.UncommittedAnswer(rig.ZipPath, "PK", func(r *http.Request) { r.Header.Set("Range", "bytes=0-3") })
		if a := n.Request(rig.ZipPath, func(r *http.Request) { r.Method = "HEAD" }); a.Body != "" || a.Header.Get("Modmirror-Committed") != "false" {
			t.Errorf("HEAD: %v", a)
		}
		n.Want("/cached-only"+rig.ZipPath, 404, "")
		if got := len(c.Up.Requests()); got != asked {
			t.Errorf("%d more questions to the upstream for what waits here", got-asked)
		}
		if got := n.Metric("uncommitted_answers_total"); got != 5 {
			t.Errorf("%v answers counted", got)
		}
		if n.Intents() != 3 {
			t.Errorf("%d intents", n.Intents())
		}
		c.Set(func() { c.Quorum = true })
		for _, n := range c.Nodes {
			commitAll(n)
			if n.Intents() != 0 {
				t.Errorf("%d intents after the commit", n.Intents())
			}
		}
		for _, n := range c.Nodes {
			if a := n.Want(rig.ZipPath, 200, "PK"); a.Header.Get("Modmirror-Committed") != "" || a.Header.Get("Etag") == "" {
				t.Errorf("after the commit: %v", a.Header)
			}
		}
	})
}

// Passthrough also works if no peer can take a copy.
func TestPassThroughAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum, c.Down[1], c.Down[2] = false, true, true })
		c.Nodes[0].UncommittedAnswer(rig.ZipPath, "PK")
		c.Set(func() { c.Quorum = true })
		if c.Nodes[0].Parts.Fetcher.CommitOnce(t.Context()) {
			t.Error("committed without copies")
		}
		c.Set(func() { clear(c.Down) })
		commitAll(c.Nodes[0])
		c.Nodes[1].Want(rig.ZipPath, 200, "PK")
	})
}

// With "fail", a lost quorum is an outage, and no artifact is pending.
func TestQuorumLossFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3)
		c.Set(func() { c.Quorum = false })
		for _, n := range c.Nodes {
			n.Want(rig.ZipPath, 503, "no majority of the voters")
			if n.Intents() != 0 {
				t.Error("something is kept")
			}
		}
	})
}

// Bytes that fail the check are not passed through.
func TestPassThroughIsVerified(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		c.Up.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte {
			return mirrortest.Zip(rig.HelloV, map[string]string{"go.mod": "module example.com/hello\n"})
		})
		for _, n := range c.Nodes {
			n.Want(rig.ZipPath, 403, "checksum mismatch")
			if n.Intents() != 0 {
				t.Error("something is kept")
			}
		}
	})
}

// A pending file of an earlier release is not trusted. It is removed, and the artifact is fetched
// again.
func TestPendingIsNotRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		n := c.Nodes[0]
		n.UncommittedAnswer(rig.ZipPath, "PK")
		dir := filepath.Join(n.Dir, "pending")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(dir, strings.Repeat("0", 64)+".json"), []byte(`{"kind":3}`), 0o600); err != nil {
			t.Fatal(err)
		}
		n.Boot()
		if _, err := os.Stat(dir); !os.IsNotExist(err) || n.Intents() != 0 {
			t.Errorf("after the restart %d publications wait, and %s is there: %v", n.Intents(), dir, err)
		}
		c.Up.Down(true)
		n.Want(rig.ZipPath, 503, "")
		c.Up.Down(false)
		n.UncommittedAnswer(rig.ZipPath, "PK")
		c.Set(func() { c.Quorum = true })
		commitAll(n)
		c.Nodes[2].Want(rig.ZipPath, 200, "PK")
	})
}

// A pending artifact whose blob is gone is dropped. The next request fetches it again.
func TestPendingWithoutBlob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		n := c.Nodes[0]
		n.UncommittedAnswer(rig.ZipPath, "PK")
		n.Lose(artifact.RefOf(c.Up.Artifact(rig.HelloV, artifact.Zip)))
		commitAll(n)
		if n.Intents() != 0 {
			t.Error("it waits still")
		}
		n.UncommittedAnswer(rig.ZipPath, "PK")
	})
}

// If several nodes served an artifact uncommitted, the first commit wins. A conflicting one raises
// an alarm.
func TestPendingConflict(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		zip := c.Nodes[0].UncommittedAnswer(rig.ZipPath, "PK")
		c.Up.Tamper(rig.HelloV, artifact.Zip, mirrortest.Repack)
		c.Set(func() { c.Owner = func(_ module.Version, asker int) int { return asker } })
		other := c.Nodes[1].UncommittedAnswer(rig.ZipPath, "PK")
		if other == zip {
			t.Fatal("the test needs two forms of the zip")
		}
		evil := mirrortest.Zip(rig.HelloV, map[string]string{"go.mod": "module example.com/hello\n", "evil.go": "package evil\n"})
		c.Up.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte { return evil })
		_, mod := c.Up.Sums(rig.HelloV)
		c.Sums.Set(rig.HelloV, mirrortest.ZipSum(evil), mod) // a database that forks
		c.Nodes[2].UncommittedAnswer(rig.ZipPath, "PK")
		c.Set(func() { c.Quorum = true })
		spreadAnyway(c.Nodes[0], artifact.RefOf([]byte(zip)))
		commitAll(c.Nodes[1])
		commitAll(c.Nodes[2])
		for _, n := range c.Nodes {
			if n.Want(rig.ZipPath, 200, "PK").Body != zip {
				t.Errorf("%s serves something else", rig.Name(n.ID))
			}
		}
		if got := c.Nodes[1].Metric("verification_failures_total", "conflict"); got != 0 {
			t.Errorf("%v alarms for other bytes of the same sum", got)
		}
		if got := c.Nodes[2].Metric("verification_failures_total", "conflict"); got != 1 {
			t.Errorf("%v alarms for another sum", got)
		}
	})
}

// spreadAnyway commits the pending artifacts of n, although the database has another record now.
func spreadAnyway(n *rig.Node, _ artifact.Ref) {
	n.T.Helper()
	n.Cluster.Set(func() { n.Cluster.Enough = 0 })
	commitAll(n)
}

// CommitPending goes on by itself when the quorum is back.
func TestCommitPending(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, rig.Passing)
		c.Set(func() { c.Quorum = false })
		n := c.Nodes[0]
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var running sync.WaitGroup
		running.Go(func() { n.Parts.Fetcher.CommitPending(ctx) })
		n.UncommittedAnswer(rig.ZipPath, "PK")
		wake := n.Wake()
		c.Set(func() { c.Quorum = true })
		<-wake
		c.Nodes[1].Want(rig.ZipPath, 200, "PK")
		cancel()
		running.Wait()
	})
}
