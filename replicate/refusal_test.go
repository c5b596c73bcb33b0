package replicate

import (
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

// A copy of a data directory, and an old image of it, are refused, and the original goes on.
func TestCloneRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		refused := map[string]chan error{"original": make(chan error, 9), "copy": make(chan error, 9)}
		which := "original"
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			ch := refused[which]
			conf.OnRefused = func(err error) { ch <- err }
		}
		c.grow(3)
		i := c.follower()
		dir := c.dirs[i]
		image := copyDir(t, dir)
		c.close(i)
		c.open(i)
		c.registered(i)
		original := c.nodes[i]

		// The copy starts beside the original, with the same start number and a different boot id.
		c.dirs[i], which = image, "copy"
		id, err := Identify(image)
		if err != nil || id.Node != original.ID() {
			t.Fatalf("Identify() of an image = %+v, %v", id, err)
		}
		h := c.net.stream(id.Node, "elsewhere")
		clone := openNode(t, Config{Dir: image, Network: h, Join: true, Self: catalog.Peer{Name: original.Registration.Self().Name},
			HeartbeatTimeout: 500 * time.Millisecond, OnRefused: func(err error) { refused["copy"] <- err }})
		if clone.Registration.Self().Starts != original.Registration.Self().Starts {
			t.Fatalf("the image has %d starts, the original %d", clone.Registration.Self().Starts, original.Registration.Self().Starts)
		}
		for _, n := range c.nodes {
			if err := n.Catalog.Check(clone.Registration.Self()); !errors.Is(err, catalog.ErrClone) || !strings.Contains(err.Error(), c.addr(i)) {
				t.Errorf("Check of a copy: %v", err)
			}
			if err := n.Catalog.Check(original.Registration.Self()); err != nil {
				t.Errorf("Check of the original: %v", err)
			}
		}
		// Peers already reject the copy's connections. Its registration would be refused too.
		if _, err := c.leader().Proposer.propose(t.Context(), catalog.RegisterCommand{Peer: clone.Registration.Self()}); !errors.Is(err, catalog.ErrClone) {
			t.Errorf("a copy registers: %v", err)
		}
		clone.core.refusal.refuse(c.leader().Catalog.Check(clone.Registration.Self()))
		if err := <-refused["copy"]; !errors.Is(err, catalog.ErrClone) {
			t.Errorf("OnRefused(%v)", err)
		}
		clone.core.refusal.refuse(errors.New("again"))
		if _, err := clone.Proposer.propose(t.Context(), catalog.AckForkCommand{Database: "x"}); !errors.Is(err, catalog.ErrClone) {
			t.Errorf("a copy that was refused writes: %v", err)
		}
		if err := clone.Close(); err != nil {
			t.Error(err)
		}
		c.publishAt(c.follower(), "example.com/a", "v1.0.0")
		select {
		case err := <-refused["original"]:
			t.Errorf("the original is refused: %v", err)
		case err := <-refused["copy"]:
			t.Errorf("OnRefused twice: %v", err)
		default:
		}
	})
}

// The original is refused when a later boot of its copy has been registered.
func TestOriginalLearnsOfCopy(t *testing.T) {
	simulate(t, func(t *testing.T) {
		refused := make(chan error, 1)
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			if i == 1 {
				conf.OnRefused = func(err error) { refused <- err }
			}
		}
		c.grow(2)
		later := c.nodes[1].Registration.Self()
		later.Starts, later.Boot = later.Starts+1, "other"
		c.lead("register", func(lead *Node) error {
			_, err := lead.Proposer.propose(t.Context(), catalog.RegisterCommand{Peer: later})
			return err
		})
		if err := <-refused; !errors.Is(err, catalog.ErrClone) {
			t.Errorf("OnRefused(%v)", err)
		}
	})
}

// A node with a new address rejoins, although its leader does not know the address.
func TestMovedNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		i := c.follower()
		c.close(i)
		id, err := Identify(c.dirs[i])
		if err != nil {
			t.Fatal(err)
		}
		c.net.mu.Lock()
		delete(c.net.hosts, c.addr(i))
		c.net.mu.Unlock()
		h := c.net.stream(id.Node, "elsewhere")
		n := openNode(t, Config{Dir: c.dirs[i], Network: h, Join: true, HeartbeatTimeout: 500 * time.Millisecond})
		c.nodes[i] = n
		c.registered(i)
		if got := c.leader().core.addresses.lookup(id.Node); got != "elsewhere" {
			t.Errorf("the leader looks for it at %s", got)
		}
		c.publish("example.com/a", "v1.0.0")
		c.same()
	})
}

// If all nodes have new addresses, they elect a leader once Found reports them.
func TestAllMoved(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		old := c.publish("example.com/a", "v1.0.0")
		c.same()
		for i := range c.nodes {
			c.close(i)
			c.net.mu.Lock()
			delete(c.net.hosts, c.addr(i))
			c.net.mu.Unlock()
		}
		for i, dir := range c.dirs {
			id, err := Identify(dir)
			if err != nil {
				t.Fatal(err)
			}
			h := c.net.stream(id.Node, fmt.Sprintf("moved%d", i))
			c.nodes[i] = openNode(t, Config{Dir: dir, Network: h, Join: true, HeartbeatTimeout: 500 * time.Millisecond})
			h.mu.Lock()
			h.node = c.nodes[i]
			h.mu.Unlock()
		}
		for _, n := range c.nodes {
			for i, other := range c.nodes {
				if n != other {
					n.Table.Found(other.ID(), fmt.Sprintf("moved%d", i))
				}
			}
		}
		lead := c.leader()
		for i, n := range c.nodes {
			poll.WaitFor(t, "registration of the new address", func() bool { return lead.core.addresses.registered(n.ID()) == fmt.Sprintf("moved%d", i) })
		}
		if got, err := lead.Catalog.Manifest(t.Context(), old.Module); err != nil || !sameParts(got, old) {
			t.Errorf("Manifest() = %+v, %v", got, err)
		}
		c.publish("example.com/b", "v1.0.0")
	})
}

// A name stays with the node that registered it first.
func TestNameTaken(t *testing.T) {
	simulate(t, func(t *testing.T) {
		refused := make(chan error, 1)
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			if i == 1 {
				conf.Self.Name = "node0"
				conf.OnRefused = func(err error) { refused <- err }
			}
		}
		c.grow(1)
		c.registered(0)
		n := c.open(c.add())
		c.lead("join", func(lead *Node) error {
			return lead.Membership.Join(t.Context(), Member{ID: n.ID(), Address: c.addr(1)})
		})
		if err := <-refused; !errors.Is(err, catalog.ErrNameTaken) || !strings.Contains(err.Error(), c.nodes[0].ID()) || !strings.Contains(err.Error(), "host0") {
			t.Errorf("OnRefused(%v), want whose name it is", err)
		}
	})
}

// A node whose root differs from the quorum's stops serving and reports it. It never answers "not
// found".
func TestDiverged(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.join(c.add(), false)
		m := c.publish("example.com/a", "v1.0.0")
		c.same()
		n := c.nodes[c.follower()]
		var others []string
		for _, o := range c.nodes[:3] {
			if o != n {
				others = append(others, o.ID())
			}
		}
		seq, root := n.Catalog.Root()
		wrong, wronger := root, root
		wrong[0] ^= 1
		wronger[0] ^= 2
		n.Roots.Compare(others[0], seq, wrong)
		n.Roots.Compare(others[0], seq, wronger) // a peer that contradicts itself still counts only once
		n.Roots.Compare(others[0], seq, wrong)
		n.Roots.Compare(c.nodes[3].ID(), seq, wrong) // this node is not a voter
		n.Roots.Compare(others[1], seq+1, wrong)
		n.Roots.Compare("stranger", seq, wrong)
		n.Roots.Compare(n.ID(), seq, wrong)
		n.Roots.Compare(others[1], seq, root)
		if st, err := n.Status(t.Context()); err != nil || st.Diverged != "" {
			t.Errorf("Status() = %+v, %v: no majority has another root", st, err)
		}
		if _, err := n.Catalog.Manifest(t.Context(), m.Module); err != nil {
			t.Error(err)
		}
		n.Roots.Compare(others[1], seq, wrong)
		if st, err := n.Status(t.Context()); err != nil || !strings.Contains(st.Diverged, "2 of 3 voters") || st.Seq != seq {
			t.Errorf("Status() = %+v, %v", st, err)
		}
		for _, mv := range []module.Version{m.Module, {Path: "example.com/none", Version: "v1.0.0"}} {
			if _, err := n.Catalog.Manifest(t.Context(), mv); !errors.Is(err, artifact.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
				t.Errorf("Manifest(%v) of a diverged node: %v", mv, err)
			}
		}
		if _, err := n.Proposer.propose(t.Context(), catalog.AckForkCommand{Database: "x"}); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("a diverged node writes: %v", err)
		}
		for i, o := range c.nodes {
			if o == n {
				c.close(i)
			}
		}
		c.publish("example.com/b", "v1.0.0")
	})
}

// Agrees compares at the newest seq for which both roots are known.
func TestAgrees(t *testing.T) {
	t.Parallel()
	n := openNode(t, Config{Dir: t.TempDir()})
	db := trusting(t, n)
	publish(t, n, db, "example.com/a", "v1.0.0")
	n.Roots.update()
	at, root := n.Catalog.Root()
	publish(t, n, db, "example.com/b", "v1.0.0")
	newer, newest := n.Catalog.Root()
	wrong := tlog.RecordHash([]byte("other"))
	for _, step := range []struct {
		seq         int64
		root        tlog.Hash
		same, known bool
	}{
		{newer + 1, wrong, false, false}, // ahead of this node
		{at, wrong, false, true},
		{at, root, true, true},
		{newer, wrong, false, true},
		{newer, newest, true, true},
		{newer + 2, wrong, true, true}, // only an older report can be compared
	} {
		n.Roots.Compare("other", step.seq, step.root)
		if same, known := n.Roots.Agrees("other"); same != step.same || known != step.known {
			t.Errorf("after (%d, %v): %v, %v, want %v, %v", step.seq, step.root, same, known, step.same, step.known)
		}
	}
	if _, known := n.Roots.Agrees("stranger"); known {
		t.Error("a node that said nothing agrees or does not")
	}
}

// A report that is ahead of this node is kept until the node reaches its seq.
func TestDivergedLater(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		n := c.nodes[c.follower()]
		for _, o := range c.nodes {
			if o != n {
				n.Roots.Compare(o.ID(), 1, tlog.RecordHash([]byte("other")))
			}
		}
		if st, _ := n.Status(t.Context()); st.Diverged != "" {
			t.Errorf("diverged at a number of leaves that it does not have: %s", st.Diverged)
		}
		c.publish("example.com/a", "v1.0.0")
		poll.WaitFor(t, "divergence", func() bool { st, _ := n.Status(t.Context()); return st.Diverged != "" })
	})
}
