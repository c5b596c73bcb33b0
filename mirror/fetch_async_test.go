package mirror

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
)

func async(cf *setup) {
	cf.PassThrough, cf.NoLookAhead = true, true
	cf.AsyncCommit = func(module.Version) bool { return true }
}

func helloFile(k artifact.Kind) string { return helloPath + "v1.0.0." + k.String() }

func (g *rig) backlogFiles() []string {
	files, _ := filepath.Glob(filepath.Join(g.dir, "backlog", "*")) // the pattern is valid
	return files
}

func (g *rig) wantBacklog(want int) {
	g.t.Helper()
	if listed, saved := g.fetcher.Backlog().Files, len(g.backlogFiles()); listed != want || saved != want {
		g.t.Errorf("the backlog lists %d artifacts and has %d files, want %d", listed, saved, want)
	}
}

func (g *rig) wantCommitted(path string, edit ...func(*http.Request)) {
	g.t.Helper()
	if h := g.want(path, 200, "", edit...).header; h.Get("Modmirror-Committed") != "" {
		g.t.Errorf("GET %s is uncommitted, want it committed", path)
	}
}

func TestAsyncCommitServesFirstAndSurvivesRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, async)
		n := c.nodes[1] // not the owner
		for _, k := range kinds {
			n.uncommittedAnswer(helloFile(k), "")
		}
		n.wantBacklog(3)
		if got := n.metric("uncommitted_answers_total"); got != 0 {
			t.Errorf("%v responses count toward the alert for a lost quorum, want 0", got)
		}

		c.up.Down(true)
		n.boot()
		n.wantBacklog(3)
		n.uncommittedAnswer(zipPath, "PK")

		n.commitAll()
		n.wantBacklog(0)
		for _, k := range kinds {
			c.nodes[2].wantCommitted("/cached-only" + helloFile(k))
		}
	})
}

func TestAsyncCommitOutlastsQuorumLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, async)
		n := c.nodes[1]
		c.set(func() { c.quorum = false })
		n.uncommittedAnswer(zipPath, "PK")
		if n.fetcher.CommitOnce(t.Context()) {
			t.Fatal("CommitOnce = true without a quorum")
		}
		n.uncommittedAnswer(zipPath, "PK")
		n.wantBacklog(1)

		c.set(func() { c.quorum = true })
		n.commitAll()
		c.nodes[2].wantCommitted(zipPath)
	})
}

func TestAsyncCommitVerifies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, async)
		c.up.Tamper(helloV, artifact.Zip, func([]byte) []byte { return mirrortest.HonestZip(helloV) })
		c.nodes[1].want(zipPath, 403, "checksum mismatch")
		c.nodes[1].wantBacklog(0)
	})
}

func TestAsyncCommitWaitsForPrivateVersions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPrivateCluster(t, async).nodes[1]
		for _, k := range kinds {
			n.wantCommitted(secretPath + "v1.0.0." + k.String())
		}
		n.wantBacklog(0)
	})
}

func TestAsyncCommitWaitsIfBacklogTakesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newCluster(t, 3, async).nodes[1]
		if err := os.WriteFile(filepath.Join(n.dir, "backlog"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		n.wantCommitted(zipPath)
	})
}

func TestCallerThatNeedsCommitTakesFileFromBacklog(t *testing.T) {
	for name, call := range map[string]func(*node) error{
		"warm": func(n *node) error {
			n.wantCommitted(zipPath, func(r *http.Request) { r.Header.Set(artifact.TaggedHeader, "true") })
			return nil
		},
		"edge or following mirror": func(n *node) error {
			n.wantCommitted(zipPath, func(r *http.Request) { r.Header.Set("User-Agent", "modmirror/v1.0.0") })
			return nil
		},
		"peer": func(n *node) error {
			_, err := n.fetcher.FetchForPeer(n.t.Context(), helloV, artifact.Zip)
			return err
		},
		"follow": func(n *node) error { return n.fetcher.Acquire(n.t.Context(), helloV, artifact.Zip) },
	} {
		runInBubble(t, name, func(t *testing.T) {
			c := newCluster(t, 3, async)
			c.nodes[1].uncommittedAnswer(zipPath, "PK")
			c.up.Down(true)

			if err := call(c.nodes[1]); err != nil {
				t.Fatal(err)
			}
			c.nodes[1].wantBacklog(0)
			c.nodes[2].wantCommitted(zipPath)
		})
	}
}

func TestForkStopsAsyncCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		errFork := fmt.Errorf("frozen by a fork: %w", artifact.ErrUnavailable)
		var frozen atomic.Bool
		c := newCluster(t, 3, async, func(cf *setup) {
			cf.Frozen = func(context.Context) error { return map[bool]error{true: errFork}[frozen.Load()] }
		})

		n := c.nodes[1]
		n.uncommittedAnswer(helloFile(artifact.Mod), "")
		n.commitAll() // the catalog has the record now, so the zip needs no lookup
		n.uncommittedAnswer(zipPath, "PK")

		frozen.Store(true)
		c.set(func() { c.refuse = errFork })
		c.nodes[0].want(zipPath, 503, "frozen")
		c.nodes[0].wantBacklog(0)

		c.set(func() {
			c.before = func(int, artifact.Publication) { t.Error("the backlog is copied and proposed during a fork") }
		})
		n.want(zipPath, 503, "frozen")
		n.fetcher.CommitOnce(t.Context())
		n.wantBacklog(1)

		frozen.Store(false)
		c.set(func() { c.refuse, c.before = nil, nil })
		n.commitAll()
		n.wantCommitted(zipPath)
	})
}

func TestSlowCommitDoesNotDelayLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, async)
		n := c.nodes[1]
		var running sync.WaitGroup
		defer running.Wait()
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()

		stalled := task.NewSignal()
		c.before = func(_ int, p artifact.Publication) {
			if !p.Manifest.Zip.IsZero() {
				stalled.Notify()
				<-ctx.Done()
			}
		}
		running.Go(func() { n.fetcher.CommitPending(ctx) })
		n.uncommittedAnswer(zipPath, "PK")
		<-stalled

		committed := n.Wake()
		n.uncommittedAnswer(helloFile(artifact.Mod), "")
		select {
		case <-committed:
			n.wantCommitted("/cached-only" + helloFile(artifact.Mod))
		case <-ctx.Done():
			t.Error("the commit of the go.mod waits for that of the zip")
		}
	})
}

func TestNoPrefetchWithoutQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, async, func(cf *setup) { cf.Starved = func() error { return artifact.ErrNoQuorum } })
		n := c.nodes[1]

		_, _, err := n.fetcher.FetchAhead(fetch.PrefetchRequest{
			Module: helloV, Kind: artifact.Zip, Slots: make(task.Semaphore, 1), Stop: t.Context(),
		})
		if fetches := c.up.Count(zipPath); !errors.Is(err, artifact.ErrNoQuorum) || fetches != 0 {
			t.Errorf("FetchAhead = %v after %d fetches, want ErrNoQuorum after none", err, fetches)
		}
		n.wantBacklog(0)
	})
}

func TestRulesApplyToBacklog(t *testing.T) {
	check := func(g *rig, refuse func()) {
		g.want(zipPath, 200, "PK")
		g.wantBacklog(1)

		refuse()
		g.want(zipPath, 403, "")
		g.fetcher.CommitOnce(g.t.Context())
		g.wantBacklog(0)
		if man, _ := g.index.Manifest(g.t.Context(), helloV); !man.Zip.IsZero() {
			g.t.Error("the refused zip was committed")
		}
	}

	runInBubble(t, "removal", func(t *testing.T) {
		r := &fetchtest.OneRemoval{Module: helloV}
		check(newRig(t, async, func(c *setup) { c.Removals = r }), r.Toggle)
	})
	runInBubble(t, "policy", func(t *testing.T) {
		g := newRuled(t, async)
		check(g.rig, func() { g.apply(`rules: [{deny: example.com/hello, reason: test}]`) })
	})
}

func TestBacklogOnDiskIsNotTrusted(t *testing.T) {
	forged := []byte("module example.com/hello // forged\n")
	replaceBytes := func(_ *node, file map[string]any) {
		file["small"], file["size"], file["digest"] = forged, len(forged), artifact.RefOf(forged).Digest.String()
	}

	for name, edit := range map[string]func(*node, map[string]any){
		"other bytes":  replaceBytes,
		"newer format": func(_ *node, file map[string]any) { file["format"] = 2 },
		"other bytes with their own record": func(n *node, file map[string]any) {
			replaceBytes(n, file)
			man := n.manifestOf(helloV)
			man.Record.Text = []byte(strings.Replace(string(man.Record.Text), man.ModSum, artifact.ModSum(forged), 1))
			man.ModSum = artifact.ModSum(forged)
			file["manifest"], _ = man.AppendBinary(nil)
		},
	} {
		runInBubble(t, name, func(t *testing.T) {
			n := newCluster(t, 3, async).nodes[1]
			want := n.uncommittedAnswer(helloFile(artifact.Mod), "")

			var file map[string]any
			if _, err := disk.ReadJSON(n.backlogFiles()[0], &file); err != nil {
				t.Fatal(err)
			}
			edit(n, file)
			if err := disk.ReplaceJSON(n.backlogFiles()[0], file); err != nil {
				t.Fatal(err)
			}

			n.boot()
			got := n.uncommittedAnswer(helloFile(artifact.Mod), "")
			if fetches := n.up.Count(helloFile(artifact.Mod)); got != want || fetches != 2 {
				t.Errorf("got %q after %d fetches, want %q after 2", got, fetches, want)
			}
		})
	}
}
