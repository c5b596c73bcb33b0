package server

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"time"

	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// configureCatalog fills in the fields of c that the replicated catalog needs to run in a cluster.
func (m *membership) configureCatalog(c *replicate.Config) {
	cl := m.n.config.Cluster
	c.Voters = cl.Voters
	c.Profile = cl.Profile
	c.Complete = m.completeSeq
	c.Priority = m.priority
	c.OnRefused = m.onRefused
	c.OnFailover = m.n.members.LeaderFailed
	c.OnCounted = func(self catalog.Peer) { m.selfEntry.Store(&self) }
	c.Network = raftNetwork{m.link.Raft(), m}
	c.Monitor = &m.n.members
	c.Self = catalog.Peer{
		Name:    cl.NodeName,
		Address: m.link.Self().Address,
		Zone:    cl.Zone,
		Role:    cl.Role,
		Version: m.n.config.Build.Version,
	}
}

// completeSeq returns the catalog sequence number up to which a node stores all blobs and tiles,
// and whether the node is alive. The leader checks this before it promotes or removes a member. A
// node that is still copying has a lower number but counts as alive. Tiles that no source could
// deliver are ignored, or they would block all membership changes.
func (m *membership) completeSeq(id string) (int64, bool) {
	if id == m.n.later.identity.Load().Node {
		if m.n.later.mirror.Load() == nil {
			return 0, false
		}
		blobSeq := m.n.upkeep.syncer.Progress().Watermark
		tileSeq := m.n.provenSeq(context.Background())
		return min(blobSeq, tileSeq), true
	}

	s, entry, ok := m.n.members.LastStatus(id)
	return s.StoredSeq(), ok && entry.Healthy
}

// priority returns the last known --leader-priority of a node.
func (m *membership) priority(id string) int {
	if id == m.n.later.identity.Load().Node {
		return m.n.config.Cluster.Priority
	}
	s, _, _ := m.n.members.LastStatus(id)
	return s.Priority
}

// checkLeader returns a *peer.NotLeader error if this node is not the leader.
func (m *membership) checkLeader() error {
	lead, ok := m.n.members.Leader()
	if ok && lead.ID == m.n.later.replica.Load().ID() {
		return nil
	}
	return &peer.NotLeader{Leader: lead}
}

// transferLeadership makes a peer the leader before this node stops, so that the cluster needs no
// election.
func (m *membership) transferLeadership(ctx context.Context) {
	if m.checkLeader() != nil {
		return
	}
	// A single node has no peer to transfer the leadership to.
	if _, need := m.n.members.SpreadTargets(); need == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	const anyVoter = ""
	if err := m.n.later.replica.Load().Handover.Transfer(ctx, anyVoter); err != nil {
		m.n.log.Warn("the leadership was not handed over; the others elect a new leader", "err", err)
	}
}

// raftNetwork connects the Raft node to the other nodes through the internal port.
type raftNetwork struct {
	net.Listener
	*membership
}

func (m raftNetwork) Dial(ctx context.Context, id, addr string) (net.Conn, error) {
	return m.link.DialRaft(ctx, id, addr)
}

// Forward sends a proposal to the leader.
func (m raftNetwork) Forward(ctx context.Context, leader replicate.Member, body []byte) ([]byte, error) {
	ctx, cancel := m.n.members.WhileLeader(ctx, leader.ID)
	defer cancel()

	resp, err := m.link.Do(ctx, peer.Request{
		Node:   leader.ID,
		Addr:   leader.Address,
		Method: http.MethodPost,
		Path:   "/v1/propose",
		Body:   bytes.NewReader(body),
	})
	if err != nil {
		m.noteRefusal(err)
		return nil, err
	}

	b, _, err := cluster.ReadAnswer(resp)
	return b, err
}

// Running reports whether the process that registered as p still answers at its address.
func (m raftNetwork) Running(ctx context.Context, p catalog.Peer) bool {
	if p.Address == "" {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	hello, err := m.link.Probe(ctx, p.Address)
	return err == nil && hello.Node == p.ID && hello.Boot == p.Boot
}
