package replicate

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"testing"

	"modmirror/replicate/catalog"
)

// Each boot is counted durably before the node is used. A node.json without a count begins at 0.
func TestStarts(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	path := filepath.Join(dir, "node.json")
	boots := map[string]bool{}
	for want := range uint64(3) {
		n := openNode(t, Config{Dir: dir})
		id, err := readIdentity(path)
		self := n.Registration.Self()
		if err != nil || id.Starts != want+1 || self.Starts != want+1 || self.ID != id.Node || self.Name != id.Node[:8] || self.Role != catalog.RoleVoter {
			t.Errorf("start %d: node.json %+v, %v; %+v", want+1, id, err, self)
		}
		if st, _ := n.Status(t.Context()); st.Starts != want+1 || st.Boot != self.Boot || st.LastIndex == 0 || st.CommitIndex == 0 {
			t.Errorf("start %d: %+v", want+1, st)
		}
		boots[self.Boot] = true
		n.Close()
	}
	if len(boots) != 3 {
		t.Errorf("boots of 3 starts: %v", boots)
	}
}

// Identify returns the id before the node is opened. Without a log, the node may still join any
// cluster.
func TestIdentify(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "new")
	id, err := Identify(dir)
	if err != nil || !id.Fresh || id.Node == "" || id.Cluster != "" {
		t.Fatalf("Identify() = %+v, %v", id, err)
	}
	n := openNode(t, Config{Dir: dir})
	defer n.Close()
	again, err := Identify(dir)
	if err != nil || again.Fresh || again.Node != id.Node || again.Cluster == "" || n.ID() != id.Node {
		t.Errorf("Identify() of a node that was opened = %+v, %v, want node %s", again, err, id.Node)
	}
}

// A node that starts on a full disk is counted and registered once there is space.
func TestStartCountedLater(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.nodes[0]
		c.registered(0)
		before := n.Registration.Self().Starts
		n.dir.id.Starts = before // as in node.json
		n.Registration.unsaved.Store(true)
		if err := n.Registration.register(context.Background()); err != nil {
			t.Fatal(err)
		}
		id, err := readIdentity(identityPath(n.dir.path))
		if err != nil || id.Starts != before+1 || n.Registration.Self().Starts != before+1 || n.Registration.unsaved.Load() {
			t.Errorf("after there was room: node.json %+v, %v, starts %d, want %d", id, err, n.Registration.Self().Starts, before+1)
		}
		all, err := n.Table.Peers(t.Context())
		if err != nil || len(all) != 1 || all[0].Starts != before+1 || all[0].Address != c.addr(0) || !all[0].Voter || !all[0].Leader || !all[0].Member {
			t.Errorf("Peers() = %+v, %v", all, err)
		}
	})
}

// The node table is read once, and again after each change of it.
func TestPeersAreOfNow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.leader()
		for i := range 3 {
			self := n.Registration.Self()
			self.Version = fmt.Sprintf("version-%d", i)
			if _, err := n.Proposer.propose(t.Context(), catalog.RegisterCommand{Peer: self}); err != nil {
				t.Fatal(err)
			}
			all, err := n.Table.Peers(t.Context())
			if err != nil || len(all) != 1 || all[0].Version != self.Version || !all[0].Voter {
				t.Fatalf("Peers() = %+v, %v after %s", all, err, self.Version)
			}
			all[0].Version = "changed by who asked"
		}
		before := n.Table.cache.Load()
		c.publish("example.com/a", "v1.0.0")
		if _, err := n.Table.Peers(t.Context()); err != nil || n.Table.cache.Load() != before {
			t.Errorf("the table is read again though it did not change: %v", err)
		}
		n.Roots.markDiverged(errors.New("another root"))
		if _, err := n.Table.Peers(t.Context()); err == nil {
			t.Error("Peers() of a catalog that is not what was committed")
		}
	})
}

// An uncounted boot has the number of the previous one, but is not refused as a copy.
func TestUncountedStartIsNoClone(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		n := c.leader()
		c.registered(0)
		before := n.Registration.Self()
		before.Boot = "life-before"
		before.Starts++
		n.Registration.unsaved.Store(true)
		n.Registration.starts.Store(before.Starts)
		if _, err := n.Proposer.propose(t.Context(), catalog.RegisterCommand{Peer: before}); err != nil {
			t.Fatal(err)
		}
		if n.Registration.check(); n.core.refusal.err() != nil {
			t.Errorf("an uncounted start: %v", n.core.refusal.err())
		}
		n.Registration.unsaved.Store(false)
		if n.Registration.check(); !errors.Is(n.core.refusal.err(), catalog.ErrClone) {
			t.Errorf("a counted one of the same number: %v, want ErrClone", n.core.refusal.err())
		}
	})
}
