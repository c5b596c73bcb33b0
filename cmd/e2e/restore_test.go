//go:build long

package e2e

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/client"
	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/backup"
	"modmirror/replicate/catalog"
)

// A restore replaces an existing mirror only with --replace. It goes back to an older tree head
// only if the operator gives a reason, or if the old data is damaged.
func TestRestoreNeverGoesBack(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(41, 42))
	s, ms := stockedSite(t, r, 3)
	older := filepath.Join(s.Dir, "older")
	backUp(s, older, "--data-dir", s.Data)
	p := s.Start()
	more := stockRandom(s, r, 3, p.URL)
	wantFailure(s, "a mirror runs on this directory", restoreArgs(s, older, s.Data, "--replace")...)
	s.MustStop(p)
	newer := filepath.Join(s.Dir, "newer")
	rep := backUp(s, newer, "--data-dir", s.Data)

	was := harness.Tree(t, s.Data)
	unchanged := func(what string) {
		t.Helper()
		if now := harness.Tree(t, s.Data); fmt.Sprint(now) != fmt.Sprint(was) {
			t.Errorf("%s changes the directory", what)
		}
	}
	wantFailure(s, "is not empty", restoreArgs(s, newer, s.Data)...)
	unchanged("a restore without --replace")
	wantFailure(s, "must be set together", restoreArgs(s, older, s.Data, "--replace", "--force-older-head")...)
	wantFailure(s, "must be set together", restoreArgs(s, older, s.Data, "--replace", "--reason", "x")...)
	wantFailure(s, "--reason", restoreArgs(s, older, s.Data, "--replace", "--force-older-head", "--reason", "two\nlines")...)
	unchanged("a refused restore")

	// An equal or newer head needs no force.
	s.MustRun(restoreArgs(s, newer, s.Data, "--replace")...)
	if out := s.MustRun("cluster", "audit", "--data-dir", s.Data); strings.Contains(out, "older") {
		t.Errorf("the audit says %q", out)
	}
	wantWorking(s, s.Data, append(ms, more...))
	aside, err := filepath.Glob(filepath.Join(s.Data, asidePrefix+"*"))
	if err != nil || len(aside) != 1 {
		t.Fatalf("aside is %q, %v", aside, err)
	}
	if now := harness.Tree(t, aside[0]); fmt.Sprint(now) != fmt.Sprint(was) {
		t.Error("the mirror that was moved aside is not what it was")
	}

	// An older backup gets the newer head, but only with the tiles that prove the two consistent.
	s.MustRun(restoreArgs(s, older, s.Data, "--replace")...)
	kept := backUp(s, filepath.Join(s.Dir, "kept"), "--data-dir", s.Data)
	if got, want := kept.Manifest.Databases[0], rep.Manifest.Databases[0]; got.Size < want.Size {
		t.Errorf("the restored mirror has the head %v, want %v", got, want)
	}
	wantWorking(s, s.Data, ms)

	if err := os.RemoveAll(filepath.Join(s.Data, "sumdb")); err != nil {
		t.Fatal(err)
	}
	says := func(want string, args ...string) {
		t.Helper()
		if out := s.MustRun(args...); !strings.Contains(out, want) {
			t.Errorf("%s does not say %q:\n%s", args[0], want, out)
		}
	}
	says("the newer head cannot be kept", restoreArgs(s, older, s.Data, "--replace")...)
	says("restore an older tree head: the old data is damaged", "audit", "--data-dir", s.Data)
	s.MustRun(restoreArgs(s, newer, s.Data, "--replace")...)

	out := s.MustRun(restoreArgs(s, older, s.Data, "--replace", "--force-older-head", "--reason", "the newer backup holds a module that must go")...)
	if !strings.Contains(out, "rolled back: "+harness.DatabaseName+" from ") {
		t.Errorf("restore says %q", out)
	}
	out = s.MustRun("cluster", "audit", "--data-dir", s.Data)
	if !strings.Contains(out, "restore an older tree head: the newer backup holds a module that must go ("+harness.DatabaseName+" from ") || !strings.Contains(out, "restore: from a backup of cluster "+rep.Manifest.Point.Cluster) {
		t.Errorf("the audit says %q", out)
	}
	wantWorking(s, s.Data, ms)

	// An unreadable catalog may have had any head.
	flip(t, filepath.Join(s.Data, catalog.Name), 20)
	flip(t, filepath.Join(s.Data, catalog.Name), 4096+20)
	says("tree heads of the existing mirror are unknown", restoreArgs(s, newer, s.Data, "--replace")...)
	wantWorking(s, s.Data, ms)
}

// A restore refuses a head from a forked history, even with --force-older-head.
func TestRestoreOfForkedHistory(t *testing.T) {
	t.Parallel()
	s, ms := stockedSite(t, rand.New(rand.NewPCG(43, 44)), 2)
	other := harness.NewSite(t)
	other.AddTestModules()
	other.Upstream, other.DB = s.Upstream, s.DB.Fork(10)
	t.Cleanup(other.Upstream.Close)
	forked := other.DB
	for forked.Size() < s.DB.Size() {
		forked.Grow(1)
	}
	dest := filepath.Join(s.Dir, "backup")
	// The existing mirror has a different tree of the same size.
	head := backUp(s, dest, "--data-dir", s.Data).Manifest.Databases[0]
	head.Root = forked.Root(head.Size).String()
	dir := filepath.Join(s.Dir, "data2")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	interrupted := func() error {
		return replicate.NoteRestore(dir, map[string]any{"aside": asidePrefix + "x", "moved": true, "heads": []backup.Database{head}})
	}
	if err := interrupted(); err != nil {
		t.Fatal(err)
	}
	wantFailure(s, "the history has forked", restoreArgs(s, dest, dir, "--replace")...)
	wantFailure(s, "the history has forked", restoreArgs(s, dest, dir, "--replace", "--force-older-head", "--reason", "x")...)
	noMirror(s, dir)

	// The existing mirror has a smaller tree, of a size for which the backup has no head. The
	// larger size alone does not prove that the trees are consistent.
	head.Size, head.Root = 12, forked.Root(12).String()
	if err := interrupted(); err != nil {
		t.Fatal(err)
	}
	wantFailure(s, "with no proof that the trees are consistent", restoreArgs(s, dest, dir, "--replace")...)
	noMirror(s, dir)
	s.MustRun(restoreArgs(s, dest, dir, "--replace", "--force-older-head", "--reason", "looked at by hand")...)
	if out := s.MustRun("cluster", "audit", "--data-dir", dir); !strings.Contains(out, "looked at by hand ("+harness.DatabaseName+" from ") {
		t.Errorf("the audit says %q", out)
	}
	wantWorking(s, dir, ms)
}

// Restoring an older backup does not silently unfreeze a database that signed two histories.
func TestRestoreForgetsNoFork(t *testing.T) {
	t.Parallel()
	s, _ := stockedSite(t, rand.New(rand.NewPCG(45, 46)), 2)
	before, frozen, acked := filepath.Join(s.Dir, "before"), filepath.Join(s.Dir, "frozen"), filepath.Join(s.Dir, "acked")
	backUp(s, before, "--data-dir", s.Data)
	forked := s.DB.Fork(10)
	forked.Grow(1)
	n, err := replicate.Open(t.Context(), replicate.Config{Dir: s.Data})
	if err != nil {
		t.Fatal(err)
	}
	f := artifact.Fork{Database: s.DB.Name(), A: s.DB.Head(11), B: forked.Head(11)}
	if err := errors.Join(n.SumDBs.CommitFork(t.Context(), f), n.Close()); err != nil {
		t.Fatal(err)
	}
	backUp(s, frozen, "--data-dir", s.Data)
	other := filepath.Join(s.Dir, "other")
	if err := os.CopyFS(other, os.DirFS(s.Data)); err != nil {
		t.Fatal(err)
	}
	s.MustRun("sumdb", "ack-fork", s.DB.Name(), "--data-dir", other)
	backUp(s, acked, "--data-dir", other)

	is := func(dir string, want bool) {
		t.Helper()
		c, err := client.OpenCatalog(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		forks, err := c.Forks(t.Context(), false)
		if err != nil || len(forks) == 1 != want {
			t.Errorf("%s has the open forks %+v, %v; frozen should be %v", dir, forks, err, want)
		}
	}
	says := harness.DatabaseName + " is frozen because it signed two histories"
	wantFailure(s, says, restoreArgs(s, before, s.Data, "--replace")...)
	is(s.Data, true)
	s.MustRun(restoreArgs(s, frozen, s.Data, "--replace")...)
	is(s.Data, true)
	s.MustRun(restoreArgs(s, acked, s.Data, "--replace")...) // this backup has the fork, acknowledged
	is(s.Data, false)
	s.MustRun(restoreArgs(s, frozen, s.Data, "--replace")...)
	s.MustRun(restoreArgs(s, before, s.Data, "--replace", "--force-older-head", "--reason", "a drill")...)
	if out := s.MustRun("cluster", "audit", "--data-dir", s.Data); !strings.Contains(out, "a drill ("+says) {
		t.Errorf("the audit says %q", out)
	}
}

// A backup and a restore that are killed at random moments complete when they run again. In
// between, every generation is complete, and no mirror starts on the partial restore.
func TestKilledBackupAndRestore(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 0))
	s, ms := stockedSite(t, r, 60)
	dest := filepath.Join(s.Dir, "backup")
	whole := backUp(s, filepath.Join(s.Dir, "whole"), "--data-dir", s.Data)
	// The machine may have been busier when the command was timed, so each miss in a row halves the
	// window.
	share := 1.0
	killed := func(args []string, within float64) bool {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), s.Bin, args...)
		cmd.Env = s.Env()
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Duration(r.Float64() * share * within * float64(time.Second))) // picks a random moment; it waits for nothing
		_ = cmd.Process.Kill()
		if cmd.Wait() == nil {
			share /= 2
			return false
		}
		share = 1
		return true
	}
	cut := 0
	for range 8 {
		if killed([]string{"backup", dest, "--data-dir", s.Data}, whole.Seconds*1.5) {
			cut++
		}
		gens, _ := filepath.Glob(filepath.Join(dest, generationsDir, "2*"))
		for _, g := range gens { // a generation with a name must be complete
			s.MustRun("restore", "--check", dest, "--sumdb", s.DB.Key(), "--generation", filepath.Base(g))
		}
		if len(gens) > 0 {
			if err := os.RemoveAll(dest); err != nil {
				t.Fatal(err)
			}
		}
	}
	rep := backUp(s, dest, "--data-dir", s.Data)
	if left, err := filepath.Glob(filepath.Join(dest, generationsDir, makingPrefix+"*")); err != nil || len(left) > 0 {
		t.Errorf("killed backups leave %q, %v", left, err)
	}
	if left, err := filepath.Glob(filepath.Join(dest, "tmp", "*")); err != nil || len(left) > 0 {
		t.Errorf("killed backups leave %q, %v", left, err)
	}

	dir := filepath.Join(s.Dir, "restored")
	var out backup.RestoreReport
	if err := json.Unmarshal([]byte(s.MustRun(restoreArgs(s, dest, filepath.Join(s.Dir, "once"), "--json")...)), &out); err != nil {
		t.Fatal(err)
	}
	cutRestores := 0
	for range 8 {
		cut := killed(restoreArgs(s, dest, dir), out.Seconds*1.5)
		_, marked := os.Stat(filepath.Join(dir, replicate.RestoringName))
		if _, err := os.Stat(filepath.Join(dir, "node.json")); err == nil && marked != nil { // the restore has completed
			if err := os.RemoveAll(dir); err != nil {
				t.Fatal(err)
			}
		} else if cut {
			cutRestores++
			noMirror(s, dir)
		}
	}
	s.MustRun(restoreArgs(s, dest, dir)...) // the loop leaves no complete restore, even if node.json exists
	wantWorking(s, dir, ms)
	if left, err := filepath.Glob(filepath.Join(dir, workPrefix+"*")); err != nil || len(left) > 0 {
		t.Errorf("killed restores leave %q, %v", left, err)
	}
	t.Logf("%d backups and %d restores were cut; the one that came to its end copied %d blobs", cut, cutRestores, rep.NewBlobs)
	if cut == 0 || cutRestores == 0 {
		t.Error("nothing was killed while it was at work")
	}
}

// The replaced mirror keeps all its files, however often the restore is killed.
func TestKilledReplace(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(45, 46))
	s, ms := stockedSite(t, r, 3)
	backup := filepath.Join(s.Dir, "backup")
	heads := backUp(s, backup, "--data-dir", s.Data).Manifest.Databases
	was := harness.Tree(t, s.Data)
	// Simulate a kill after some files were moved.
	if err := replicate.NoteRestore(s.Data, map[string]any{"aside": asidePrefix + "x", "heads": heads}); err != nil {
		t.Fatal(err)
	}
	aside := filepath.Join(s.Data, asidePrefix+"x")
	for _, name := range []string{"node.json", "raft"} {
		if err := os.MkdirAll(aside, 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.Rename(filepath.Join(s.Data, name), filepath.Join(aside, name)); err != nil {
			t.Fatal(err)
		}
	}
	noMirror(s, s.Data)
	s.MustRun(restoreArgs(s, backup, s.Data)...)
	if now := harness.Tree(t, aside); fmt.Sprint(now) != fmt.Sprint(was) {
		t.Errorf("the mirror that was moved aside is not what it was:\n%v\nwas\n%v", now, was)
	}
	wantWorking(s, s.Data, ms)
}

// A restore refuses a backup inside its own data directory, which it would move aside while
// reading it.
func TestRestoreFromInside(t *testing.T) {
	t.Parallel()
	s, ms := stockedSite(t, rand.New(rand.NewPCG(53, 54)), 2)
	inside := filepath.Join(s.Data, "backups", "daily")
	backUp(s, inside, "--data-dir", s.Data)
	tar := filepath.Join(s.Data, "mirror.tar")
	backUp(s, tar, "--data-dir", s.Data)
	link := filepath.Join(s.Dir, "link")
	if err := os.Symlink(s.Data, link); err != nil {
		t.Fatal(err)
	}
	was := harness.Tree(t, s.Data)
	for _, from := range []string{inside, tar, filepath.Join(link, "backups", "daily")} {
		wantFailure(s, "which would be moved aside", restoreArgs(s, from, s.Data, "--replace")...)
		if now := harness.Tree(t, s.Data); fmt.Sprint(now) != fmt.Sprint(was) {
			t.Fatalf("a refused restore changes the directory")
		}
	}
	elsewhere := filepath.Join(s.Dir, "elsewhere")
	if err := os.Rename(filepath.Join(s.Data, "backups"), elsewhere); err != nil {
		t.Fatal(err)
	}
	s.MustRun(restoreArgs(s, filepath.Join(elsewhere, "daily"), s.Data, "--replace")...)
	aside, err := filepath.Glob(filepath.Join(s.Data, asidePrefix+"*", "mirror.tar"))
	if err != nil || len(aside) != 1 {
		t.Fatalf("aside is %q, %v", aside, err)
	}
	s.MustRun(restoreArgs(s, aside[0], s.Data, "--replace")...) // a directory that was moved aside earlier is not moved again
	wantWorking(s, s.Data, ms)
}

// A drill leaves no files and touches no mirror, whether or not the backup is good.
func TestDrill(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(47, 48))
	s, _ := stockedSite(t, r, 3)
	good, temp := filepath.Join(s.Dir, "backup"), filepath.Join(s.Dir, "temp")
	backUp(s, good, "--data-dir", s.Data)
	if err := os.Mkdir(temp, 0o700); err != nil {
		t.Fatal(err)
	}
	was := harness.Tree(t, s.Dir)
	check := []string{"restore", "--check", good, "--sumdb", s.DB.Key(), "--temp-dir", temp}
	var rep backup.DrillReport
	if err := json.Unmarshal([]byte(s.MustRun(append(check, "--json")...)), &rep); err != nil {
		t.Fatal(err)
	}
	if rep.Asked != 4 || rep.Lookups != 4 || rep.Artifacts != 12 || rep.Bytes == 0 || rep.Seconds <= 0 || rep.Restore.Checked.Manifests != 4 {
		t.Errorf("the drill says %+v", rep)
	}
	nothing := func(what string) {
		t.Helper()
		if now := harness.Tree(t, s.Dir); fmt.Sprint(now) != fmt.Sprint(was) {
			t.Errorf("%s leaves\n%v\nbefore there was\n%v", what, now, was)
		}
	}
	nothing("a drill")
	victim := harness.SomeBlob(t, good)
	b, err := os.ReadFile(victim)
	if err != nil {
		t.Fatal(err)
	}
	flip(t, victim, 99)
	was = harness.Tree(t, s.Dir)
	wantFailure(s, filepath.Base(victim), check...)
	nothing("a drill of a damaged backup")
	wantFailure(s, "leave --data-dir", append(check, "--data-dir", s.Data)...)
	replace(t, victim, b)
}

// A backup takes a lost or damaged blob from another node, and reports that.
func TestBackupHealsFromPeers(t *testing.T) {
	t.Parallel()
	s := harness.NewCluster(t, 3)
	s.AddTestModules()
	r := rand.New(rand.NewPCG(49, 50))
	s.StartNodes()
	s.WaitVoters(3)
	ms := stockRandom(s.Site, r, 4, s.Nodes[0].URL, s.Nodes[1].URL)
	s.WaitInSync()
	n := s.Nodes[0]
	victim := harness.SomeBlob(t, n.Dir)
	flip(t, victim, 300)
	dest := filepath.Join(s.Dir, "backup")
	rep := backUp(s.Site, dest, "--peer", n.Peer, "--cluster-token-file", s.Token, "--data-dir", n.Dir)
	if len(rep.Healed) != 1 || !strings.Contains(rep.Healed[0], "was taken from node n") || !strings.Contains(rep.Healed[0], "it is damaged") {
		t.Errorf("what was healed is said to be %q", rep.Healed)
	}
	s.Upstream.Down(true)
	dir := filepath.Join(s.Dir, "restored")
	s.MustRun(restoreArgs(s.Site, dest, dir)...)
	wantWorking(s.Site, dir, ms)
}
