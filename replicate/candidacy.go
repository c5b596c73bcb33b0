package replicate

import (
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// candidacy keeps a node out of elections while it cannot append to its log.
//
// A full disk often has room for a term and a vote, but not for an entry. Such a node would win an
// election, fail to append, and step down. With shorter timeouts than its peers, it would win every
// time. So it requests no votes after a failed append. It still votes for other nodes.
//
// Only an append shows that there is room again, and that needs a leader. The node therefore stands
// again once the others have had time to elect one. All disks may have been full, or this node may
// have the only complete log.
type candidacy struct {
	suspendedUntil atomic.Pointer[time.Time] // nil if the last append succeeded
}

func (c *candidacy) isSuspended() bool {
	until := c.suspendedUntil.Load()
	return until != nil && time.Now().Before(*until)
}

// noteAppend records whether the log had room for an entry. It runs on raft's main goroutine.
func (n *Node) noteAppend(hadRoom bool) {
	t, ok := n.core.transport.(*netTransport)
	if !ok {
		return
	}
	if hadRoom {
		t.candidacy.suspendedUntil.Store(nil)
		return
	}

	// The peers may have the wan profile, whichever this node has.
	slowestElection := 5 * wanFactor * n.config.HeartbeatTimeout
	t.candidacy.suspendedUntil.Store(new(time.Now().Add(slowestElection)))

	// raft is about to step down without telling the peers, who would wait for their timeouts.
	if n.core.started.Load() != nil && n.core.isLeader() {
		n.Handover.term() // records that this node won the term
		n.Handover.goCall(n.Handover.stepDown)
	}
}

// RequestPreVote implements raft.WithPreVote. While the [candidacy] is suspended, it sends nothing,
// and raft reads the empty response as a denial.
func (t *netTransport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.candidacy.isSuspended() {
		return nil
	}
	return t.NetworkTransport.RequestPreVote(id, target, req, resp)
}

// RequestVote implements raft.Transport in the same way, because a handover skips the pre-vote.
func (t *netTransport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if t.candidacy.isSuspended() {
		return nil
	}
	return t.NetworkTransport.RequestVote(id, target, req, resp)
}
