package replicate

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// lost runs a cluster of three and stops it. It returns the leader's data directory, whose log
// ends with uncommitted entries.
func lost(t *testing.T) (c *cluster, survivor int, committed, tail artifact.Manifest) {
	t.Helper()
	c = newCluster(t, 3)
	committed = c.publish("example.com/committed", "v1.0.0")
	c.same()
	lead := c.leader()
	survivor = slices.Index(c.nodes, lead)
	m := c.db.AddModule("example.com/tail", "v1.0.0", "module example.com/tail\n")
	p, err := c.advanced(lead, m)
	if err != nil {
		t.Fatal(err)
	}
	p.Acks = c.acks(p)
	cmd, err := catalog.AppendCommand(nil, catalog.PublishCommand{Publication: p})
	if err != nil {
		t.Fatal(err)
	}
	date, err := lead.Proposer.queue.clockCommand([]*proposal{{cmd: cmd}})
	if err != nil {
		t.Fatal(err)
	}
	for i := range c.nodes {
		c.close(i)
	}
	appendToLog(t, c.dirs[survivor], slices.Concat([]byte{catalog.EntryFormat}, date, cmd))
	return c, survivor, committed, p.Manifest
}

// appendToLog adds an entry to the log of a closed node, like a leader that dies before it
// replicates the entry.
func appendToLog(t *testing.T, dir string, entry []byte) {
	t.Helper()
	store, err := openLog(logPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	last, err := store.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	var l raft.Log
	if err := store.GetLog(last, &l); err != nil {
		t.Fatal(err)
	}
	if err := store.StoreLog(&raft.Log{Index: last + 1, Term: l.Term, Type: raft.LogCommand, Data: entry}); err != nil {
		t.Fatal(err)
	}
}

func recovering(why string) catalog.Audit {
	return catalog.Audit{Time: time.Now(), Actor: "root@host", Action: "recover", Reason: why}
}

func recoverIn(t *testing.T, dir string) (old, now string) {
	t.Helper()
	v, err := OpenSurvivor(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer v.Close()
	old = v.Cluster()
	if now, err = v.Recover(recovering("two disks burned")); err != nil {
		t.Fatal(err)
	}
	return old, now
}

// Cluster is for tests.
func (v *Survivor) Cluster() (id string) {
	_ = v.catalog.View(func(s catalog.Tx) error { id = s.Cluster(); return nil })
	return id
}

// One of three nodes recovers with all its entries, applied or not. It forms a new cluster that
// can grow. The other two are removed permanently.
func TestRecover(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, i, committed, tail := lost(t)
		dir := c.dirs[i]
		v, err := OpenSurvivor(dir)
		if err != nil {
			t.Fatal(err)
		}
		r, err := v.Remains()
		if err != nil || len(r.Members) != 3 || len(r.Others()) != 2 || len(r.Tail) != 1 || r.Tail[0].Module != tail.Module || r.Index <= r.Applied || !r.Recovered.IsZero() {
			t.Fatalf("Remains = %+v, %v", r, err)
		}
		if err := v.Close(); err != nil {
			t.Fatal(err)
		}
		old, now := recoverIn(t, dir)
		if now == old || now == "" {
			t.Errorf("the cluster %s became %q", old, now)
		}
		checkSays(t, dir, "")
		if first, last := logOf(t, dir); first != 0 || last != 0 {
			t.Errorf("the log has the entries %d to %d of the old cluster", first, last)
		}
		n := c.open(i)
		for j := range c.nodes { // the other nodes no longer exist
			if j != i {
				c.net.stream("", c.addr(j))
			}
		}
		if !n.core.isOnlyVoter() || n.Cluster() != now {
			t.Errorf("the members are %+v, of cluster %s", n.Table.Members(), n.Cluster())
		}
		for _, m := range []artifact.Manifest{committed, tail} {
			if got, err := n.Catalog.Manifest(t.Context(), m.Module); err != nil || got.ModSum != m.ModSum {
				t.Errorf("%s: %+v, %v", m.Module, got, err)
			}
		}
		if ok, err := n.Catalog.DescendsFrom(t.Context(), old); !ok {
			t.Errorf("DescendsFrom(the old cluster) = false, %v, want true", err)
		}
		if state, err := n.Own.State(t.Context()); time.Since(state.Refounded) > time.Minute {
			t.Errorf("the time of the recovery is %v, %v, want now", state.Refounded, err)
		}
		if ok, _ := n.Catalog.DescendsFrom(t.Context(), now); ok {
			t.Error("it was recovered from itself")
		}
		for _, p := range r.Others() {
			if err := n.Catalog.Check(catalog.Peer{ID: p.ID, Name: p.Name, Role: catalog.RoleVoter, Boot: "B", Starts: 99, Level: catalog.NewestLevel}); !errors.Is(err, catalog.ErrRemoved) {
				t.Errorf("%s comes back: %v", p.Name, err)
			}
		}
		audits, err := n.Catalog.SearchAudits(t.Context(), catalog.AuditFilter{})
		if err != nil || len(audits) != 1 {
			t.Fatalf("Audits = %+v, %v", audits, err)
		}
		a := audits[0]
		for _, want := range []string{"two disks burned [", old + " became " + now, r.Others()[0].ID, r.Others()[1].ID} {
			if a.Action != "recover" || a.Actor != "root@host" || !strings.Contains(a.Reason, want) {
				t.Errorf("the audit is %+v, want %q", a, want)
			}
		}
		fresh := c.publish("example.com/fresh", "v1.0.0")
		for range 2 {
			c.join(c.add(), true)
		}
		c.same()
		if got, err := c.nodes[3].Catalog.Manifest(t.Context(), fresh.Module); err != nil || got.ModSum != fresh.ModSum || c.nodes[3].Cluster() != now {
			t.Errorf("at a new node of %s: %+v, %v", c.nodes[3].Cluster(), got, err)
		}
		if ok, _ := c.nodes[4].Catalog.DescendsFrom(t.Context(), old); !ok {
			t.Error("a new node does not know from which cluster its own was recovered")
		}

		c.close(i)
		c.publish("example.com/later", "v1.0.0")
		c.same()
	})
}

// errDied ends a recovery as a death of the process would.
var errDied = errors.New("died")

// After a crash at any step of a recovery, the directory belongs to either the old or the new
// cluster. Repeating the recovery is harmless.
func TestRecoveryDies(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	c, i, _, tail := lost(t)
	id, err := readIdentity(filepath.Join(c.dirs[i], "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	for _, cluster := range []string{id.Cluster, ""} { // a joined node saves the cluster id only at its next start
		id.Cluster = cluster
		if err := id.write(filepath.Join(c.dirs[i], "node.json")); err != nil {
			t.Fatal(err)
		}
		t.Run("cluster "+cluster, func(t *testing.T) { recoveryDies(t, c.dirs[i], tail) })
	}
}

func recoveryDies(t *testing.T, original string, tail artifact.Manifest) {
	old := ""
	for _, step := range []struct {
		name    string
		done    bool // the new cluster exists
		pending bool // the offline check reports an incomplete recovery
	}{{"begin", false, false}, {"commit", false, false}, {"log", true, true}, {"cut", true, true}, {"node.json", true, true}, {"done", true, false}} {
		dir := copyDir(t, original)
		v, err := openSurvivor(dir, func(s string) error {
			if s == step.name {
				return errDied
			}
			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
		old = v.Cluster()
		if _, err := v.Recover(recovering("why")); !errors.Is(err, errDied) {
			t.Errorf("%s: %v", step.name, err)
		}
		image := copyDir(t, dir)
		if err := v.Close(); err != nil {
			t.Error(err)
		}
		want := ""
		if step.pending {
			want = "recovery of this node was begun and is not complete"
		}
		checkSays(t, image, want)

		// The operator starts the node.
		n, err := Open(t.Context(), Config{Dir: copyDir(t, image), HeartbeatTimeout: 100 * time.Millisecond})
		if err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		_, terr := n.Catalog.Manifest(t.Context(), tail.Module)
		if is := n.Cluster() != old; is != step.done || n.core.isOnlyVoter() != is || (terr == nil) != is || len(n.Table.Members()) == 1 != is {
			t.Errorf("%s: the node is of cluster %s, which was %s, with %d members; the tail: %v", step.name, n.Cluster(), old, len(n.Table.Members()), terr)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}

		// The operator repeats the recovery.
		v, err = OpenSurvivor(image)
		if err != nil {
			t.Fatalf("%s: %v", step.name, err)
		}
		r, err := v.Remains()
		if err != nil || r.Recovered.IsZero() == step.done {
			t.Errorf("%s: Remains = %+v, %v", step.name, r, err)
		}
		if _, err := v.Recover(recovering("why")); (err == nil) == step.done {
			t.Errorf("%s: repeated: %v", step.name, err)
		}
		if err := v.Close(); err != nil {
			t.Error(err)
		}
		checkSays(t, image, "")
		n = openNode(t, Config{Dir: image})
		if n.Cluster() == old || !n.core.isOnlyVoter() {
			t.Errorf("%s: repeated, the node is of cluster %s, which was %s", step.name, n.Cluster(), old)
		}
		if all, err := n.Catalog.SearchAudits(t.Context(), catalog.AuditFilter{}); err != nil || len(all) != 1 {
			t.Errorf("%s: repeated, the audit is %+v, %v", step.name, all, err)
		}
		if err := n.Close(); err != nil {
			t.Error(err)
		}
	}
}

// Restoring a node.json from before the recovery does not delete the new cluster's log.
func TestOldIdentityAfterRecovery(t *testing.T) {
	t.Parallel()
	c, i, _, _ := lost(t)
	dir := c.dirs[i]
	before, err := os.ReadFile(filepath.Join(dir, "node.json"))
	if err != nil {
		t.Fatal(err)
	}
	recoverIn(t, dir)
	n := openNode(t, Config{Dir: dir})
	if err := n.Close(); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "node.json"), before, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(t.Context(), Config{Dir: dir}); err == nil || !strings.Contains(err.Error(), "node.json is of cluster") {
		t.Errorf("Open = %v", err)
	}
	if _, last := logOf(t, dir); last == 0 {
		t.Error("the log has lost its entries")
	}
}

// logOf returns the first and last index in the log of a stopped node.
func logOf(t *testing.T, dir string) (first, last uint64) {
	t.Helper()
	store, err := openLog(logPath(dir))
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	f, err := readLogState(store, 0)
	if err != nil {
		t.Fatal(err)
	}
	return f.first, f.last
}

// An impossible or needless recovery is refused with the reason, and changes nothing.
func TestRecoverRefuses(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	t.Parallel()
	single := t.TempDir()
	openNode(t, Config{Dir: single}).Close()
	fresh := t.TempDir()
	if _, err := Identify(fresh); err != nil {
		t.Fatal(err)
	}
	c, i, _, _ := lost(t)
	damaged := copyDir(t, c.dirs[i])
	if err := setRow(logPath(damaged), "conf", raftadapter.KeyCurrentTerm, nil); err != nil {
		t.Fatal(err)
	}
	running := t.TempDir()
	n := openNode(t, Config{Dir: running})
	defer n.Close()
	none := filepath.Join(single, "none")
	if _, err := OpenSurvivor(none); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("no directory: %v", err)
	}
	for name, tt := range map[string]struct{ dir, why, want string }{
		"a single node":      {single, "why", "the only member of its cluster"},
		"a new node":         {fresh, "why", "has never been part of a cluster"},
		"nothing":            {t.TempDir(), "why", "there is no node.json"},
		"no reason":          {c.dirs[i], "a\nb", "cannot be printed"},
		"half restored":      {restoringIn(t, copyDir(t, c.dirs[i])), "why", ErrRestoring.Error()},
		"a damaged log":      {damaged, "why", "knows of no term"},
		"a node that runs":   {running, "why", ErrLocked.Error()},
		"a removed survivor": {removedIn(t, copyDir(t, c.dirs[i])), "why", "was removed from its cluster"},
	} {
		before := filesOf(t, tt.dir)
		v, err := OpenSurvivor(tt.dir)
		if err == nil {
			_, err = v.Recover(recovering(tt.why))
			v.Close()
		}
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: %v, want %q", name, err, tt.want)
		}
		if after := filesOf(t, tt.dir); name != "a node that runs" && !slices.Equal(before, after) {
			t.Errorf("%s: it left %q, before it was %q", name, after, before)
		}
	}
}

func restoringIn(t *testing.T, dir string) string {
	t.Helper()
	if err := NoteRestore(dir, "note"); err != nil {
		t.Fatal(err)
	}
	return dir
}

func removedIn(t *testing.T, dir string) string {
	t.Helper()
	id, err := readIdentity(filepath.Join(dir, "node.json"))
	if err == nil {
		err = setRow(filepath.Join(dir, "catalog.db"), "cfg", []byte("gone/"+id.Node), []byte{1})
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}
