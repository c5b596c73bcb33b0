package replicate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
	"modmirror/replicate/replicatetest"
)

// network carries forwarded proposals, and raft's own wire protocol over a [memnet.Network], so that
// raft's codec and streams are tested too.
type network struct {
	t     *testing.T
	wires *memnet.Network
	way   func() time.Duration // the one-way delay; nil: none

	mu       sync.Mutex
	hosts    map[string]*host // guarded by mu; by address
	machines int              // guarded by mu
}

// host is the Network of the node at one address.
type host struct {
	net.Listener
	net      *network
	id, addr string
	ip       string // differs from that of an earlier host at addr, which may still run
	machine  *memnet.Host

	mu   sync.Mutex
	node *Node // guarded by mu; nil as long as it is not open
	cut  bool  // guarded by mu; the host is partitioned from the network
}

func newNetwork(t *testing.T) *network {
	n := &network{t: t, hosts: map[string]*host{}}
	n.wires = memnet.New(memnet.Config{Latency: func(memnet.Link) time.Duration {
		if n.way == nil {
			return 0
		}
		return n.way()
	}})

	// raft keeps some connections open after it has closed, and synctest would wait for their readers.
	t.Cleanup(func() { n.wires.Reset(func(_, _ string) bool { return true }) })
	return n
}

// stream returns a new host for the node id, which replaces any earlier one at addr.
func (n *network) stream(id, addr string) *host {
	n.mu.Lock()
	defer n.mu.Unlock()

	n.machines++
	h := &host{net: n, id: id, addr: addr, ip: fmt.Sprint("10.0.0.", n.machines)}
	h.machine = n.wires.Host(h.ip)

	var err error
	if h.Listener, err = h.machine.Listen(h.ip + ":3001"); err != nil {
		n.t.Fatal(err)
	}
	n.hosts[addr] = h
	return h
}

func (n *network) at(addr string) *host {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.hosts[addr]
}

func (h *host) isCut() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.cut
}

// partition takes the host off the network, or puts it back.
func (h *host) partition(cut bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.cut = cut
	h.net.wires.Reset(func(from, to string) bool { return from == h.ip || to == h.Listener.Addr().String() })
}

// reach returns the host of the node id at addr, unless a partition separates it from h.
func (h *host) reach(id, addr string) (*host, error) {
	peer := h.net.at(addr)
	if peer == nil || peer.id != id || h.isCut() || peer.isCut() {
		return nil, errors.New("no such host, or another one")
	}
	return peer, nil
}

func (h *host) Dial(ctx context.Context, id, addr string) (net.Conn, error) {
	peer, err := h.reach(id, addr)
	if err != nil {
		return nil, err
	}
	c, err := h.machine.Dial(ctx, peer.Listener.Addr().String())
	if err != nil {
		return nil, err
	}

	// A partition may have begun during the handshake.
	if _, err := h.reach(id, addr); err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (h *host) TestLink(_ context.Context, to Member) (bool, error) {
	_, err := h.reach(to.ID, to.Address)
	return err == nil, err
}

func (h *host) Running(context.Context, catalog.Peer) bool { return false }

func (h *host) Forward(ctx context.Context, leader Member, body []byte) ([]byte, error) {
	peer, err := h.reach(leader.ID, leader.Address)
	if err != nil {
		return nil, err
	}
	peer.mu.Lock()
	n := peer.node
	peer.mu.Unlock()
	if n == nil {
		return nil, errors.New("connection refused")
	}
	if h.net.way != nil {
		time.Sleep(h.net.way()) // simulated time
		defer func() { time.Sleep(h.net.way()) }()
	}
	return n.Proposer.Accept(ctx, "peer", body)
}

func (h *host) Addr() net.Addr { return &net.UnixAddr{Name: h.addr} }

// cluster is a few nodes on one network.
type cluster struct {
	t      *testing.T
	net    *network
	dirs   []string
	nodes  []*Node        // nil: closed
	moved  map[int]string // the addresses of the nodes that are not at their first one
	db     *replicatetest.Database
	config func(i int, c *Config) // changes the configuration of node i; may be nil
}

// newCluster founds a cluster, and adds voters until there are size voters.
func newCluster(t *testing.T, size int) *cluster {
	t.Helper()
	c := &cluster{t: t, net: newNetwork(t)}
	c.grow(size)
	return c
}

func (c *cluster) grow(size int) {
	c.t.Helper()
	c.open(c.add())
	c.db = trusting(c.t, c.nodes[0])
	for len(c.nodes) < size {
		c.join(c.add(), true)
	}
}

func (c *cluster) add() int {
	c.dirs = append(c.dirs, c.t.TempDir())
	c.nodes = append(c.nodes, nil)
	return len(c.nodes) - 1
}

func (c *cluster) addr(i int) string { return cmp.Or(c.moved[i], fmt.Sprintf("host%d", i)) }

func (c *cluster) host(i int) *host { return c.net.at(c.addr(i)) }

func (c *cluster) open(i int) *Node {
	c.t.Helper()
	id, err := Identify(c.dirs[i])
	if err != nil {
		c.t.Fatal(err)
	}
	h := c.net.stream(id.Node, c.addr(i))
	conf := Config{
		Dir: c.dirs[i], Network: h, Join: i > 0, Self: catalog.Peer{Name: fmt.Sprintf("node%d", i), Version: "test"},
		HeartbeatTimeout: 500 * time.Millisecond, CommitTimeout: 10 * time.Millisecond, TrailingLogs: 1, reconcileInterval: 20 * time.Millisecond,
	}
	if c.config != nil {
		c.config(i, &conf)
	}
	n := openNode(c.t, conf)
	h.mu.Lock()
	h.node = n
	h.mu.Unlock()
	c.nodes[i] = n
	return n
}

func (c *cluster) join(i int, voter bool) {
	c.t.Helper()
	n := c.open(i)
	c.lead("join", func(lead *Node) error {
		return lead.Membership.Join(c.t.Context(), Member{ID: n.ID(), Address: c.addr(i)})
	})
	if voter {
		c.lead("promote", func(lead *Node) error { return lead.Membership.Promote(c.t.Context(), n.ID()) })
	}
	c.registered(i)
}

// lead calls f on the leader. It retries if the leadership moves or another change is in progress.
func (c *cluster) lead(what string, f func(lead *Node) error) {
	c.t.Helper()
	poll.WaitFor(c.t, what, func() bool {
		err := f(c.leader())
		if err != nil && !errors.Is(err, artifact.ErrUnavailable) {
			c.t.Fatal(err)
		}
		return err == nil
	})
}

// registered waits until all open nodes know the current boot of node i.
func (c *cluster) registered(i int) {
	c.t.Helper()
	for _, n := range c.nodes {
		if n == nil {
			continue
		}
		poll.WaitFor(c.t, fmt.Sprintf("node %d registered", i), func() bool { return knows(c.t, n, c.nodes[i].Registration.Self()) })
	}
}

func knows(t *testing.T, n *Node, want catalog.Peer) bool {
	t.Helper()
	all, err := n.Table.Peers(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range all {
		if p.ID == want.ID && p.Boot == want.Boot {
			return true
		}
	}
	return false
}

// acks returns the acks of all open nodes for the blobs of p.
func (c *cluster) acks(p artifact.Publication) (all []artifact.Ack) {
	for _, n := range c.nodes {
		if n != nil {
			all = append(all, n.Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})...)
		}
	}
	return all
}

func (c *cluster) close(i int) {
	c.t.Helper()
	if err := c.nodes[i].Close(); err != nil {
		c.t.Error(err)
	}
	c.nodes[i] = nil
}

// leader waits until one of the nodes leads and is caught up.
func (c *cluster) leader() (lead *Node) {
	c.t.Helper()
	poll.WaitFor(c.t, "leader", func() bool {
		for _, n := range c.nodes {
			if n != nil && n.core.raft.State() == raft.Leader && n.core.raft.Barrier(time.Second).Error() == nil {
				lead = n
				return true
			}
		}
		return false
	})
	return lead
}

// same waits until all open nodes have the leader's root.
func (c *cluster) same() {
	c.t.Helper()
	seq, root := c.leader().Catalog.Root()
	for i, n := range c.nodes {
		if n == nil {
			continue
		}
		poll.WaitFor(c.t, fmt.Sprintf("%d leaves at node %d", seq, i), func() bool { s, _ := n.Catalog.Root(); return s >= seq })
		if _, r := n.Catalog.Root(); r != root {
			c.t.Errorf("node %d has the root %v, the leader %v", i, r, root)
		}
	}
}

// publish publishes through the leader, and again if the leadership changes meanwhile.
func (c *cluster) publish(path, version string) artifact.Manifest {
	c.t.Helper()
	return c.publishAt(-1, path, version)
}

// publishAt publishes through node i; -1: the leader.
func (c *cluster) publishAt(i int, path, version string) (man artifact.Manifest) {
	c.t.Helper()
	m := c.db.AddModule(path, version, "module "+path+"\n")
	poll.WaitFor(c.t, "published "+path, func() bool {
		n := c.leader()
		if i >= 0 {
			n = c.nodes[i]
		}
		p, err := c.advanced(n, m)
		if err == nil {
			p.Acks = c.acks(p)
			man, err = n.Publisher.ProposeManifest(c.t.Context(), p)
		}
		if err != nil && !errors.Is(err, artifact.ErrUnavailable) && !errors.Is(err, artifact.ErrStale) {
			c.t.Fatal(err)
		}
		return err == nil
	})
	return man
}

// advanced commits the newest head through n and returns the publication of m.
func (c *cluster) advanced(n *Node, m replicatetest.Module) (artifact.Publication, error) {
	var base int64
	if msg, err := n.Catalog.TreeHead(c.t.Context(), c.db.Name, 1<<62); err == nil {
		base = treeOf(c.t, c.db, msg)
	}
	err := n.SumDBs.CommitTreeHead(c.t.Context(), c.db.Name, c.db.Head(c.db.Size()), base, c.db.Prove(c.db.Size(), base))
	return c.db.Publication(m, c.db.Size()), err
}

func TestCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		m := c.publish("example.com/a", "v1.0.0")
		c.same()
		for i, n := range c.nodes {
			if got, err := n.Catalog.Manifest(t.Context(), m.Module); err != nil || !sameParts(got, m) {
				t.Errorf("node %d: Manifest() = %+v, %v", i, got, err)
			}
			if st, _ := n.Status(t.Context()); st.Cluster != c.nodes[0].dir.id.Cluster || st.Cluster == "" {
				t.Errorf("node %d: %+v, want cluster %s", i, st, c.nodes[0].dir.id.Cluster)
			}
			if len(n.Table.Members()) != 3 {
				t.Errorf("node %d: Members() = %+v", i, n.Table.Members())
			}
		}
		first := c.leader()
		for _, n := range c.nodes {
			if n == first {
				continue
			}
			key := replicatetest.NewDatabase(t, "other.example.org").Key
			network := n.Proposer.network
			n.Proposer.network = nil
			if err := n.SumDBs.TrustDatabase(t.Context(), key); !errors.Is(err, artifact.ErrUnavailable) || !strings.Contains(err.Error(), first.ID()) {
				t.Errorf("write at a follower that cannot forward: %v, want ErrUnavailable and who leads", err)
			}
			n.Proposer.network = network
		}

		if err := first.Handover.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		poll.WaitFor(t, "other leader", func() bool { return c.leader() != first })
		c.publish("example.com/b", "v1.0.0")
		c.same()

		for i, n := range c.nodes { // the leader dies
			if n == c.leader() {
				c.close(i)
				break
			}
		}
		c.publish("example.com/c", "v1.0.0")
		c.same()
		for i, n := range c.nodes {
			if n == nil {
				c.open(i)
			}
		}
		c.same()
		c.leader().Close() // an idle leader can be closed too
	})
}

func TestMembersTakeEachOthersFormerAddresses(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		spare := c.add()
		c.join(spare, false)

		// Each node moves to the address that the previous one has left.
		c.moved = map[int]string{}
		free := "elsewhere"
		for i := range c.nodes {
			c.close(i)
			c.moved[i], free = free, c.addr(i)
			c.open(i)
			c.registered(i)
		}

		next := c.nodes[1]
		if c.leader() != next {
			c.lead("transfer", func(lead *Node) error { return lead.Handover.Transfer(t.Context(), next.ID()) })
		}
		poll.WaitFor(t, "the leader begins its term", next.IsActiveLeader)

		c.lead("promote", func(lead *Node) error { return lead.Membership.Promote(t.Context(), c.nodes[spare].ID()) })
		added := c.add()
		c.moved[added] = free
		c.join(added, true)

		c.publish("example.com/a", "v1.0.0")
		c.same()
		if got := c.leader().core.voters(); len(got) != 5 {
			t.Errorf("voters = %q, want five", got)
		}
	})
}

// A single node that gets a transport later writes its new address to the configuration, so that
// other nodes can be added.
func TestGrow(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := &cluster{t: t, net: newNetwork(t)}
		i := c.add()
		n := openNode(t, Config{Dir: c.dirs[i]})
		c.db = trusting(t, n)
		c.nodes[0] = n
		c.publish("example.com/a", "v1.0.0")
		c.close(0)
		c.open(0)
		poll.WaitFor(t, "own address", func() bool { return c.nodes[0].Table.Members()[0].Address == c.addr(0) })
		c.registered(0)
		c.join(c.add(), true)
		c.join(c.add(), false)
		c.publish("example.com/b", "v1.0.0")
		c.same()
		c.lead("remove", func(lead *Node) error { return lead.Membership.Remove(t.Context(), c.nodes[2].ID()) })
		if ms := c.leader().Table.Members(); len(ms) != 2 {
			t.Errorf("Members() = %+v after a removal", ms)
		}
	})
}

// cut takes a snapshot on the leader, which deletes all log entries except the last.
func (c *cluster) cut() {
	c.t.Helper()
	lead := c.leader()
	if err := lead.core.raft.Snapshot().Error(); err != nil {
		c.t.Fatal(err)
	}
	if first, err := lead.dir.store.FirstIndex(); err != nil || first < 5 {
		c.t.Fatalf("the log begins at %d (%v) after a snapshot", first, err)
	}
}

func TestInstallIntoEmptyNode(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		for i := range 5 {
			c.publish("example.com/a", fmt.Sprintf("v1.%d.0", i))
		}
		c.cut()
		listed := make(chan string, 9)
		c.config = func(_ int, conf *Config) { conf.OnListing = func(path string) { listed <- path } }
		c.join(c.add(), false)
		c.same()
		if len(listed) != 1 || <-listed != "" {
			t.Error("nobody is told that any listing may have changed")
		}
		c.publish("example.com/b", "v1.0.0")
		c.same()
		c.close(1)
		c.open(1)
		c.same()
		c.close(1)
		checkClean(t, c.dirs[1])
	})
}

// A follower that was away too long gets a new catalog during reads, and never gives a wrong
// answer.
func TestInstallUnderReaders(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 3)
	lead := c.leader()
	old := c.publish("example.com/a", "v1.0.0")
	c.same()
	away := 0
	for c.nodes[away] == lead {
		away++
	}
	c.close(away)
	for i := range 5 {
		c.publish("example.com/b", fmt.Sprintf("v1.%d.0", i))
	}
	c.cut()
	n := c.open(away)
	ctx, cancel := context.WithCancel(t.Context())
	var readers sync.WaitGroup
	for range 4 {
		readers.Go(func() {
			for ctx.Err() == nil {
				if m, err := n.Catalog.Manifest(t.Context(), old.Module); err != nil || !sameParts(m, old) {
					t.Errorf("Manifest() during an install = %+v, %v", m, err)
					return
				}
				if _, err := n.Catalog.Inline(t.Context(), old.Mod.Digest); err != nil {
					t.Errorf("Inline() during an install: %v", err)
					return
				}
			}
		})
	}
	c.same()
	cancel()
	readers.Wait()
	c.publish("example.com/c", "v1.0.0")
	c.same()
	c.close(away)
	checkClean(t, c.dirs[away])
}

// If compaction deletes entries that never reach the catalog, such as barriers, a restart must not
// ask for them.
func TestRestartAfterCut(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		c.publish("example.com/a", "v1.0.0")
		for range 5 {
			if err := c.nodes[0].core.raft.Barrier(time.Second).Error(); err != nil {
				t.Fatal(err)
			}
		}
		c.cut()
		c.close(0)
		c.open(0)
		c.publish("example.com/b", "v1.0.0")
	})
}

// Any node can add to the audit, and all nodes have the same rows.
func TestAuditInCluster(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		for i := range 3 {
			a := someAudit()
			a.Actor = fmt.Sprintf("root@host%d", i)
			if err := c.nodes[i].Proposer.Audit(t.Context(), a); err != nil {
				t.Fatal(err)
			}
		}
		bad := someAudit()
		bad.Reason = ""
		if err := c.nodes[0].Proposer.Audit(t.Context(), bad); !errors.Is(err, artifact.ErrPolicy) {
			t.Errorf("an audit without a reason: %v", err)
		}
		c.same()
		if all, err := c.nodes[2].Catalog.SearchAudits(t.Context(), catalog.AuditFilter{}); err != nil || len(all) != 3 || all[0].Actor != "root@host0" {
			t.Errorf("Audits() = %+v, %v", all, err)
		}
	})
}
