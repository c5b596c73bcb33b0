package raftadapter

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
	abstainsUntil  atomic.Pointer[time.Time] // see [Transport.Abstain]
}

func (c *candidacy) isSuspended() bool {
	isAhead := func(t *time.Time) bool { return t != nil && time.Now().Before(*t) }
	return isAhead(c.suspendedUntil.Load()) || isAhead(c.abstainsUntil.Load())
}

// Abstain is like [Transport.SuspendCandidacy], for a node with broken links. Only Abstain(0) ends it
// early, because an append says nothing about the links to the other followers.
func (t *Transport) Abstain(d time.Duration) { t.candidacy.abstainsUntil.Store(new(time.Now().Add(d))) }

// SuspendCandidacy keeps the node from requesting votes for the given time; see [candidacy].
func (t *Transport) SuspendCandidacy(d time.Duration) {
	t.candidacy.suspendedUntil.Store(new(time.Now().Add(d)))
}

// ResumeCandidacy lets the node request votes again.
func (t *Transport) ResumeCandidacy() { t.candidacy.suspendedUntil.Store(nil) }

// RequestPreVote implements raft.WithPreVote. While the [candidacy] is suspended, it sends nothing,
// and raft reads the empty response as a denial.
func (t *Transport) RequestPreVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestPreVoteRequest, resp *raft.RequestPreVoteResponse,
) error {
	if t.candidacy.isSuspended() {
		return nil
	}

	err := t.NetworkTransport.RequestPreVote(id, target, req, resp)
	if round := t.inbox.firstRound.Load(); round != nil {
		resp.Granted = round.countResponse(id, resp.Granted)
	}
	return err
}

// RequestVote implements raft.Transport in the same way, because a handover skips the pre-vote.
func (t *Transport) RequestVote(id raft.ServerID, target raft.ServerAddress,
	req *raft.RequestVoteRequest, resp *raft.RequestVoteResponse,
) error {
	if t.candidacy.isSuspended() {
		return nil
	}
	return t.NetworkTransport.RequestVote(id, target, req, resp)
}
