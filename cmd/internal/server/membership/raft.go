package membership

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

// ConfigureCatalog fills in the fields of c that the replicated catalog needs to run in a cluster.
func (m *Membership) ConfigureCatalog(c *replicate.Config) {
	cl := m.config.Settings.Cluster
	c.Voters = cl.Voters
	c.Profile = cl.Profile
	c.IsProduction = !m.config.Settings.Bucket.ReadOnly
	c.Complete = m.completeSeq
	c.Priority = m.priority
	c.OnVoteChange = m.auditVoteChange
	c.OnRefused = m.onRefused
	c.OnFailover = m.config.Members.LeaderFailed
	c.OnCounted = func(self catalog.Peer) { m.selfEntry.Store(&self) }
	c.Network = raftNetwork{m.Link.Raft(), m}
	c.Monitor = m.config.Members
	c.Self = catalog.Peer{
		Name:    cl.NodeName,
		Address: m.Link.Self().Address,
		Zone:    cl.Zone,
		Role:    cl.Role,
		Version: m.config.Settings.Build.Version,
	}
}

// completeSeq returns the catalog sequence number up to which a node stores all blobs and tiles,
// and whether the node is alive. The leader checks this before it promotes or removes a member. A
// node that is still copying has a lower number but counts as alive. Tiles that no source could
// deliver are ignored, or they would block all membership changes.
func (m *Membership) completeSeq(id string) (int64, bool) {
	if id == m.config.Identity.Load().Node {
		if m.config.Mirror.Load() == nil {
			return 0, false
		}
		return m.config.Holds(), true
	}

	s, entry, ok := m.config.Members.LastStatus(id)
	return s.StoredSeq(), ok && entry.Healthy
}

// priority returns the last known --leader-priority of a node.
func (m *Membership) priority(id string) int {
	if id == m.config.Identity.Load().Node {
		return m.config.Settings.Cluster.Priority
	}
	s, _, _ := m.config.Members.LastStatus(id)
	return s.Priority
}

// CheckLeader returns a *peer.NotLeader error if this node is not the leader.
func (m *Membership) CheckLeader() error {
	lead, ok := m.config.Members.Leader()
	if ok && lead.ID == m.config.Replica.Load().ID() {
		return nil
	}
	return &peer.NotLeader{Leader: lead}
}

// TransferLeadership makes a peer the leader before this node stops, so that the cluster needs no
// election.
func (m *Membership) TransferLeadership(ctx context.Context) {
	if m.CheckLeader() != nil {
		return
	}
	// A single node has no peer to transfer the leadership to.
	if _, need := m.config.Members.SpreadTargets(); need == 0 {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	const anyVoter = ""
	if err := m.config.Replica.Load().Handover.Transfer(ctx, anyVoter); err != nil {
		m.config.Log.Warn("the leadership was not handed over; the others elect a new leader", "err", err)
	}
}

// raftNetwork connects the Raft node to the other nodes through the internal port.
type raftNetwork struct {
	net.Listener
	member *Membership
}

func (n raftNetwork) Dial(ctx context.Context, id, addr string) (net.Conn, error) {
	return n.member.Link.DialRaft(ctx, id, addr)
}

func (n raftNetwork) TestLink(ctx context.Context, to replicate.Member) (connected bool, err error) {
	return n.member.Link.Test(ctx, to.ID, to.Address)
}

// Forward sends a proposal to the leader.
func (n raftNetwork) Forward(ctx context.Context, leader replicate.Member, body []byte) ([]byte, error) {
	ctx, cancel := n.member.config.Members.WhileLeader(ctx, leader.ID)
	defer cancel()

	resp, err := n.member.Link.Do(ctx, peer.Request{
		Node:   leader.ID,
		Addr:   leader.Address,
		Method: http.MethodPost,
		Path:   "/v1/propose",
		Body:   bytes.NewReader(body),
	})
	if err != nil {
		n.member.noteRefusal(err)
		return nil, err
	}

	b, _, err := cluster.ReadAnswer(resp)
	return b, err
}

// Running reports whether the process that registered as p still answers at its address.
func (n raftNetwork) Running(ctx context.Context, p catalog.Peer) bool {
	if p.Address == "" {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	hello, err := n.member.Link.Probe(ctx, p.Address)
	return err == nil && hello.Node == p.ID && hello.Boot == p.Boot
}
