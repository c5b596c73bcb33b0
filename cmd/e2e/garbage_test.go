//go:build long

package e2e

import (
	"context"
	"encoding/hex"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/cluster"
)

// runGC runs modmirror gc against a node.
func runGC(s *harness.Cluster, n *harness.Node, args ...string) (string, error) {
	s.T.Helper()
	ctx, cancel := context.WithTimeout(s.T.Context(), time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, s.Bin, slices.Concat([]string{"gc", "--peer", n.Peer, "--cluster-token-file", s.Token}, args)...)
	cmd.Env = s.Env()
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// leaveOver adds an unreferenced blob of the given age to a stopped node.
func leaveOver(n *harness.Node, t *testing.T, data string, age time.Duration) (blob, trash string) {
	t.Helper()
	d := artifact.DigestOf([]byte(data))
	shard := hex.EncodeToString(d[:1])
	blob, trash = filepath.Join(n.Dir, "blobs", "sha256", shard, d.String()), filepath.Join(n.Dir, "trash", shard, d.String())
	for file, text := range map[string]string{
		blob:                                   data,
		filepath.Join(n.Dir, "leftovers.json"): fmt.Sprintf(`{"format":1,"unnamed":{%q:%d}}`, d, age),
	} {
		if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return blob, trash
}

func exists(file string) bool {
	_, err := os.Stat(file)
	return err == nil
}

// On request, a node deletes unreferenced blobs and reports them. Committed blobs stay. Without a
// leader it deletes nothing, and says why.
func TestGarbage(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	s.StartNodes()
	s.WaitVoters(3)
	if _, err := s.Download(harness.Proxies(s.Nodes...), harness.App); err != nil {
		t.Fatal(err)
	}
	s.WaitInSync()
	n := s.Nodes[2]
	s.MustStop(n.Process)
	young, _ := leaveOver(n, t, "young", 0)
	old, trash := leaveOver(n, t, "left over for long", 25*time.Hour)
	s.StartNodes(n)
	s.WaitInSync()
	named, err := filepath.Glob(filepath.Join(n.Dir, "blobs", "sha256", "*", "*"))
	if err != nil {
		t.Fatal(err)
	}
	says := func(out string, want ...string) {
		t.Helper()
		for _, w := range want {
			if !strings.Contains(out, w) {
				t.Errorf("no %q in:\n%s", w, out)
			}
		}
	}
	out, err := runGC(s, n, "--dry-run")
	if err != nil || !exists(old) {
		t.Fatalf("gc --dry-run: %v\n%s", err, out)
	}
	says(out, "would be collected: 1 blob (18 B)", "left over, kept:    1 blob (5 B)", "in the trash:       0 blobs")
	if out, err = runGC(s, n); err != nil || exists(old) || !exists(trash) || !exists(young) {
		t.Fatalf("gc: %v\n%s", err, out)
	}
	says(out, "collected:          1 blob (18 B)", "in the trash:       1 blob (18 B)")
	for _, file := range named {
		if file != old && !exists(file) {
			t.Errorf("%s is gone", file)
		}
	}
	for _, want := range []string{"collected_total 1", "collected_bytes_total 18", "trash_bytes 18", "leftovers 1"} {
		s.WantResponse(n.Process, "/metrics", http.StatusOK, "modmirror_mirror_garbage_"+want+"\n")
	}
	s.WaitInSync()

	s.Nodes[0].Kill()
	s.Nodes[1].Kill()
	s.WaitView(n, "loss of the leader", func(v cluster.View) bool { return v.Leader == "" })
	out, err = runGC(s, n)
	if err == nil {
		t.Fatalf("gc without a leader:\n%s", out)
	}
	says(out, "no garbage is collected: the cluster has no quorum", "start or reconnect the nodes")
	s.WantResponse(n.Process, "/status", http.StatusOK, `"error": "no garbage is collected`)
}

// A single node without an internal port also collects garbage, automatically.
func TestGarbageOfOne(t *testing.T) {
	t.Parallel()
	s := harness.NewSite(t)
	n := &harness.Node{Dir: s.Data}
	p := s.Start()
	s.MustStop(p)
	old, trash := leaveOver(n, t, "left over for long", 25*time.Hour)
	busy, err := harness.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	p = s.Start("--gc-every", "1s", "--peer-listen", busy)
	poll.WaitWithin(t, 2*time.Minute, "the collection", func() bool { return !exists(old) && exists(trash) }, p.Output)
}
