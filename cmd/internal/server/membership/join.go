package membership

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Form finds an existing cluster or agrees with other nodes on a new one, unless this node
// already belongs to a cluster or runs standalone. It blocks until it succeeds or ctx is done. The
// result is the configuration with which the catalog must be opened.
func (m *Membership) Form(ctx context.Context) (founding replicate.Config, err error) {
	c := m.config.Settings.Cluster
	id := m.config.Identity.Load()
	standalone := c.Expect <= 1 && len(c.Join) == 0
	if !id.Fresh || standalone {
		return founding, nil
	}

	if c.Expect > 1 {
		m.config.Port.Waiting("it is looking for the %d new nodes of --bootstrap-expect, or for an existing cluster",
			c.Expect)
	} else {
		m.config.Port.Waiting("it is looking for a node of the cluster in --join")
	}
	formation, err := m.findCluster(ctx, c.Expect)
	if err != nil {
		return founding, err
	}

	// In a new cluster, the first of the agreed servers founds it, and the others join.
	if formation.Servers != nil && formation.Servers[0].ID == id.Node {
		founding.Found = &replicate.Founding{Cluster: formation.Cluster}
		for _, s := range formation.Servers {
			founding.Found.Servers = append(founding.Found.Servers,
				replicate.Member{ID: s.ID, Address: s.Address, Voter: true})
		}
		return founding, nil
	}

	founding.Join = true
	m.joinVia = formation.Ask
	return founding, nil
}

// findCluster agrees with other nodes on a new cluster, or finds an existing one. It remembers the
// cluster id, which the node presents in later handshakes.
func (m *Membership) findCluster(ctx context.Context, expect int) (peer.Formation, error) {
	c := m.config.Settings
	f, err := peer.Form(ctx, peer.FormConfig{
		Expect: expect,
		Join:   c.Cluster.Join,
		File:   filepath.Join(c.DataDir, "formed.json"),
		Link:   m.Link,
		Log:    m.config.Log,
	})
	if err != nil {
		return f, fmt.Errorf("find the other nodes: %w", err)
	}

	id := *m.config.Identity.Load()
	id.Cluster = f.Cluster
	m.config.Identity.Store(&id)
	return f, nil
}

// Enter starts handling join requests from other nodes, and blocks until this node is itself a
// member of the cluster. start runs work in the background until the node closes.
func (m *Membership) Enter(ctx context.Context, c *cluster.Cluster, start func(func(context.Context))) error {
	m.table = c.Table

	m.Link.HandleJoin(m)
	if err := m.resumeJoin(ctx); err != nil {
		return err
	}
	join := m.config.Settings.Cluster.Join
	if seeds, err := peer.ParseSeeds(join); err == nil && len(join) > 0 {
		start(func(ctx context.Context) { c.Raft.FindMoved(ctx, seeds, m.config.Log) })
	}
	if err := m.join(ctx, c.Raft); err != nil {
		return err
	}
	m.announceCluster()
	return nil
}

// resumeJoin continues a join that an earlier process left unfinished: the Raft log exists, but is
// still empty. Without this, the node would have no cluster id. The cluster would then refuse the
// node, although the quorum may need its vote.
func (m *Membership) resumeJoin(ctx context.Context) error {
	known := cmp.Or(m.config.Identity.Load().Cluster, m.config.Replica.Load().Cluster())
	if known != "" || len(m.config.Settings.Cluster.Join) == 0 {
		return nil
	}

	m.config.Port.Waiting("it is looking for the cluster that it was about to join when it was stopped")
	// A node that already has a Raft log must not found a new cluster.
	const joinOnly = 0
	f, err := m.findCluster(ctx, joinOnly)
	m.joinVia = f.Ask
	return err
}

// join asks for membership, and blocks until this node is a member with a current catalog.
func (m *Membership) join(ctx context.Context, raft *cluster.RaftLog) error {
	if m.joinVia == nil {
		return nil
	}

	m.config.Port.Waiting("it has found its cluster and is requesting to become a member")
	if err := m.Link.Join(ctx, m.config.Identity.Load().Cluster, m.joinVia); err != nil {
		return fmt.Errorf("join the cluster: %w", err)
	}
	return m.catchUp(ctx, raft)
}

// catchUp waits until a new node has applied all catalog changes committed before it joined. Until
// then, the node would serve clients from an incomplete catalog.
func (m *Membership) catchUp(ctx context.Context, raft *cluster.RaftLog) error {
	m.config.Port.Waiting("it has joined the cluster and is receiving the catalog")
	for try := 0; ; try++ {
		// Limit each attempt, because the leader may change while this node is waiting.
		syncCtx, cancel := context.WithTimeout(ctx, 10*time.Second)
		err := raft.Sync(syncCtx)
		cancel()
		if err == nil {
			return nil
		}

		if try%10 == 0 {
			m.config.Log.Info("receiving the catalog", "err", err)
		}
		if !task.Sleep(ctx, 500*time.Millisecond) {
			return ctx.Err()
		}
	}
}

// confirmMembership asks for membership again if an earlier process exited before its join was
// committed. The leader starts replicating to a new node before the entry that adds the node is
// committed, so the next leader may discard that entry. No leader would then contact the node
// again.
func (m *Membership) confirmMembership(ctx context.Context) {
	r := m.config.Replica.Load()
	unconfirmed, err := r.Registration.Unconfirmed()
	if unconfirmed {
		err = m.Link.Join(ctx, m.hello().Cluster, m.config.Members.Others())
	}

	if err != nil && ctx.Err() == nil {
		m.config.Log.Error("cannot confirm that this node is a member; see modmirror cluster status", "err", err)
	}
}

// seedCheckEvery is how often a node contacts the addresses in --join that belong to no member.
const seedCheckEvery = 10 * time.Second

// checkSeeds contacts the nodes in --join that are not members, until ctx is done. If one belongs
// to another cluster, both nodes then report a second history. A node that is already a member
// stays in its cluster regardless of --join.
func (m *Membership) checkSeeds(ctx context.Context) {
	seeds, err := peer.ParseSeeds(m.config.Settings.Cluster.Join)
	if err != nil || len(m.config.Settings.Cluster.Join) == 0 { // --join was validated at startup
		return
	}

	every := seedCheckEvery
	if m.config.Settings.Cluster.Setup.Dir != "" {
		every = callWait / 3
	}

	hasWarned := map[string]bool{}
	for ok := true; ok; ok = task.Sleep(ctx, every) {
		addrs, _ := seeds.Resolve(ctx, net.DefaultResolver)
		for _, addr := range slices.DeleteFunc(addrs, m.isMemberAddress) {
			probeCtx, cancel := context.WithTimeout(ctx, 5*time.Second)
			_, err := m.Link.Probe(probeCtx, addr)
			cancel()

			class := peer.ClassOf(err)
			if class == "" || class == peer.Busy || class == peer.Fresh || hasWarned[addr] {
				continue
			}
			hasWarned[addr] = true

			// --join may name a member by another address. That member refuses this node during a
			// change of the cluster token, for example.
			if class != peer.ForeignCluster {
				m.config.Log.Warn("cannot connect to a node in --join", "address", addr, "err", err)
				continue
			}
			m.config.Log.Warn("a node in --join does not belong to this node's cluster; a node that has a cluster stays in it: to join another one, move its data directory away",
				"address", addr, "err", err)
		}
	}
}

func (m *Membership) isMemberAddress(addr string) bool {
	return addr == m.Link.Self().Address ||
		slices.ContainsFunc(m.config.Members.Others(), func(o peer.Member) bool { return o.Address == addr })
}

// Join handles another node's request to become a member. It implements [peer.Joiner].
func (m *Membership) Join(ctx context.Context, h peer.Hello) error {
	if err := m.CheckLeader(); err != nil {
		return err
	}
	if err := m.checkPeer(h); err != nil {
		return err
	}

	m.config.Log.Info("a node is joining", "node", h.Node, "name", h.Name, "address", h.Address)
	replica := m.config.Replica.Load()
	isNew := !slices.ContainsFunc(replica.Table.Members(), func(o replicate.Member) bool { return o.ID == h.Node })
	err := replica.Membership.Join(ctx, replicate.Member{ID: h.Node, Address: h.Address})
	if err == nil && isNew {
		m.auditOwnChange(ctx, catalog.ActionNodeAdd, catalog.Peer{ID: h.Node, Name: h.Name, Address: h.Address},
			"it has joined with the cluster token")
	}
	if err != nil {
		for _, o := range m.config.Members.Others() {
			if o.Address == h.Address && o.ID != h.Node {
				return peer.RefuseAddress(h, o)
			}
		}
	}
	return err
}
