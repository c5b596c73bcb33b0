package fetch_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/task"
	"modmirror/mirror/fetch"
	"modmirror/mirror/fetch/fetchtest"
	"modmirror/mirror/mirrortest"
	"modmirror/mirror/mirrortest/rig"
)

func async(cf *rig.Setup) {
	cf.PassThrough, cf.NoLookAhead = true, true
	cf.AsyncCommit = func(module.Version) bool { return true }
}

func helloFile(k artifact.Kind) string { return rig.HelloPath + "v1.0.0." + k.String() }

func backlogFiles(g *rig.Rig) []string {
	files, _ := filepath.Glob(filepath.Join(g.Dir, "backlog", "*")) // the pattern is valid
	return files
}

func wantBacklog(g *rig.Rig, want int) {
	g.T.Helper()
	if listed, saved := g.Parts.Fetcher.Backlog().Files, len(backlogFiles(g)); listed != want || saved != want {
		g.T.Errorf("the backlog lists %d artifacts and has %d files, want %d", listed, saved, want)
	}
}

func wantCommitted(g *rig.Rig, path string, edit ...func(*http.Request)) {
	g.T.Helper()
	if h := g.Want(path, 200, "", edit...).Header; h.Get("Modmirror-Committed") != "" {
		g.T.Errorf("GET %s is uncommitted, want it committed", path)
	}
}

func TestAsyncCommitServesFirstAndSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, async)
		n := c.Nodes[1] // not the owner
		for _, k := range rig.Kinds {
			n.UncommittedAnswer(helloFile(k), "")
		}
		wantBacklog(n.Rig, 3)
		if got := n.Metric("uncommitted_answers_total"); got != 0 {
			t.Errorf("%v responses count toward the alert for a lost quorum, want 0", got)
		}

		c.Up.Down(true)
		n.Boot()
		wantBacklog(n.Rig, 3)
		n.UncommittedAnswer(rig.ZipPath, "PK")

		commitAll(n)
		wantBacklog(n.Rig, 0)
		for _, k := range rig.Kinds {
			wantCommitted(c.Nodes[2].Rig, "/cached-only"+helloFile(k))
		}
	})
}

func TestAsyncCommitOutlastsQuorumLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, async)
		n := c.Nodes[1]
		c.Set(func() { c.Quorum = false })
		n.UncommittedAnswer(rig.ZipPath, "PK")
		if n.Parts.Fetcher.CommitOnce(t.Context()) {
			t.Fatal("CommitOnce = true without a quorum")
		}
		n.UncommittedAnswer(rig.ZipPath, "PK")
		wantBacklog(n.Rig, 1)

		c.Set(func() { c.Quorum = true })
		commitAll(n)
		wantCommitted(c.Nodes[2].Rig, rig.ZipPath)
	})
}

func TestAsyncCommitVerifies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, async)
		c.Up.Tamper(rig.HelloV, artifact.Zip, func([]byte) []byte { return mirrortest.HonestZip(rig.HelloV) })
		c.Nodes[1].Want(rig.ZipPath, 403, "checksum mismatch")
		wantBacklog(c.Nodes[1].Rig, 0)
	})
}

func TestAsyncCommitWaitsForPrivateVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := rig.NewPrivateCluster(t, async).Nodes[1]
		for _, k := range rig.Kinds {
			wantCommitted(n.Rig, rig.SecretPath+"v1.0.0."+k.String())
		}
		wantBacklog(n.Rig, 0)
	})
}

func TestAsyncCommitWaitsIfBacklogTakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := rig.NewCluster(t, 3, async).Nodes[1]
		if err := os.WriteFile(filepath.Join(n.Dir, "backlog"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		wantCommitted(n.Rig, rig.ZipPath)
	})
}

func TestCallerThatNeedsCommitTakesFileFromBacklog(t *testing.T) {
	for name, call := range map[string]func(*rig.Node) error{
		"warm": func(n *rig.Node) error {
			wantCommitted(n.Rig, rig.ZipPath, func(r *http.Request) { r.Header.Set(artifact.TaggedHeader, "true") })
			return nil
		},
		"edge or following mirror": func(n *rig.Node) error {
			wantCommitted(n.Rig, rig.ZipPath, func(r *http.Request) { r.Header.Set("User-Agent", "modmirror/v1.0.0") })
			return nil
		},
		"peer": func(n *rig.Node) error {
			_, err := n.Parts.Fetcher.FetchForPeer(n.T.Context(), rig.HelloV, artifact.Zip)
			return err
		},
		"follow": func(n *rig.Node) error { return n.Parts.Fetcher.Acquire(n.T.Context(), rig.HelloV, artifact.Zip) },
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			c := rig.NewCluster(t, 3, async)
			c.Nodes[1].UncommittedAnswer(rig.ZipPath, "PK")
			c.Up.Down(true)

			if err := call(c.Nodes[1]); err != nil {
				t.Fatal(err)
			}
			wantBacklog(c.Nodes[1].Rig, 0)
			wantCommitted(c.Nodes[2].Rig, rig.ZipPath)
		})
	}
}

func TestForkStopsAsyncCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFork := fmt.Errorf("frozen by a fork: %w", artifact.ErrUnavailable)
		var frozen atomic.Bool
		c := rig.NewCluster(t, 3, async, func(cf *rig.Setup) {
			cf.Frozen = func(context.Context) error { return map[bool]error{true: errFork}[frozen.Load()] }
		})

		n := c.Nodes[1]
		n.UncommittedAnswer(helloFile(artifact.Mod), "")
		commitAll(n) // the catalog has the record now, so the zip needs no lookup
		n.UncommittedAnswer(rig.ZipPath, "PK")

		frozen.Store(true)
		c.Set(func() { c.Refuse = errFork })
		c.Nodes[0].Want(rig.ZipPath, 503, "frozen")
		wantBacklog(c.Nodes[0].Rig, 0)

		c.Set(func() {
			c.Before = func(int, artifact.Publication) { t.Error("the backlog is copied and proposed during a fork") }
		})
		n.Want(rig.ZipPath, 503, "frozen")
		n.Parts.Fetcher.CommitOnce(t.Context())
		wantBacklog(n.Rig, 1)

		frozen.Store(false)
		c.Set(func() { c.Refuse, c.Before = nil, nil })
		commitAll(n)
		wantCommitted(n.Rig, rig.ZipPath)
	})
}

func TestSlowCommitDoesNotDelayLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, async)
		n := c.Nodes[1]
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		stalled := task.NewSignal()
		c.Before = func(_ int, p artifact.Publication) {
			if !p.Manifest.Zip.IsZero() {
				stalled.Notify()
				<-ctx.Done()
			}
		}
		running.Go(func() { n.Parts.Fetcher.CommitPending(ctx) })
		n.UncommittedAnswer(rig.ZipPath, "PK")
		<-stalled

		committed := n.Wake()
		n.UncommittedAnswer(helloFile(artifact.Mod), "")
		select {
		case <-committed:
			wantCommitted(n.Rig, "/cached-only"+helloFile(artifact.Mod))
		case <-ctx.Done():
			t.Error("the commit of the go.mod waits for that of the zip")
		}
	})
}

func TestNoPrefetchWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := rig.NewCluster(t, 3, async, func(cf *rig.Setup) { cf.Starved = func() error { return artifact.ErrNoQuorum } })
		n := c.Nodes[1]

		_, _, err := n.Parts.Fetcher.FetchAhead(fetch.PrefetchRequest{
			Module: rig.HelloV, Kind: artifact.Zip, Slots: make(task.Semaphore, 1), Stop: t.Context(),
		})
		if fetches := c.Up.Count(rig.ZipPath); !errors.Is(err, artifact.ErrNoQuorum) || fetches != 0 {
			t.Errorf("FetchAhead = %v after %d fetches, want ErrNoQuorum after none", err, fetches)
		}
		wantBacklog(n.Rig, 0)
	})
}

func TestRulesApplyToBacklog(t *testing.T) {
	check := func(g *rig.Rig, refuse func()) {
		g.Want(rig.ZipPath, 200, "PK")
		wantBacklog(g, 1)

		refuse()
		g.Want(rig.ZipPath, 403, "")
		g.Parts.Fetcher.CommitOnce(g.T.Context())
		wantBacklog(g, 0)
		if man, _ := g.Index.Manifest(g.T.Context(), rig.HelloV); !man.Zip.IsZero() {
			g.T.Error("the refused zip was committed")
		}
	}

	rig.RunInBubble(t, "removal", func(t *testing.T) {
		r := &fetchtest.OneRemoval{Module: rig.HelloV}
		check(rig.New(t, async, func(c *rig.Setup) { c.Removals = r }), r.Toggle)
	})
	rig.RunInBubble(t, "policy", func(t *testing.T) {
		g := rig.NewRuled(t, async)
		check(g.Rig, func() { g.Apply(`rules: [{deny: example.com/hello, reason: test}]`) })
	})
}

func TestBacklogOnDiskIsNotTrusted(t *testing.T) {
	forged := []byte("module example.com/hello // forged\n")
	replaceBytes := func(_ *rig.Node, file map[string]any) {
		file["small"], file["size"], file["digest"] = forged, len(forged), artifact.RefOf(forged).Digest.String()
	}

	for name, edit := range map[string]func(*rig.Node, map[string]any){
		"other bytes":  replaceBytes,
		"newer format": func(_ *rig.Node, file map[string]any) { file["format"] = 2 },
		"other bytes with their own record": func(n *rig.Node, file map[string]any) {
			replaceBytes(n, file)
			man := n.ManifestOf(rig.HelloV)
			man.Record.Text = []byte(strings.Replace(string(man.Record.Text), man.ModSum, artifact.ModSum(forged), 1))
			man.ModSum = artifact.ModSum(forged)
			file["manifest"], _ = man.AppendBinary(nil)
		},
	} {
		rig.RunInBubble(t, name, func(t *testing.T) {
			n := rig.NewCluster(t, 3, async).Nodes[1]
			want := n.UncommittedAnswer(helloFile(artifact.Mod), "")

			var file map[string]any
			if _, err := disk.ReadJSON(backlogFiles(n.Rig)[0], &file); err != nil {
				t.Fatal(err)
			}
			edit(n, file)
			if err := disk.ReplaceJSON(backlogFiles(n.Rig)[0], file); err != nil {
				t.Fatal(err)
			}

			n.Boot()
			got := n.UncommittedAnswer(helloFile(artifact.Mod), "")
			if fetches := n.Up.Count(helloFile(artifact.Mod)); got != want || fetches != 2 {
				t.Errorf("got %q after %d fetches, want %q after 2", got, fetches, want)
			}
		})
	}
}
