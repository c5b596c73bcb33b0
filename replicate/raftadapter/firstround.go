package raftadapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// firstRound gives the first pre-vote after the loss of a leader a single winner.
//
// With [Transport.WatchLeader], all followers become candidates at almost the same time. The first
// would be refused by voters that still have a leader, and the others would split the vote. So the
// candidates are ranked, by the longer log and then by the lower id, and three rules apply:
//
//  1. A follower responds to a candidate only once it has heard from the leader, or has given it up.
//  2. A candidate refuses a rival of lower rank, unless that rival has refused it. Otherwise two
//     candidates could refuse each other.
//  3. A candidate that has met a rival of higher rank discards its own pre-votes. With five voters,
//     it could otherwise win without that rival.
//
// The rules only delay or refuse pre-votes, which is always safe. They end before raft's second
// round, because the best candidate may be unable to reach a quorum.
type firstRound struct {
	raft      *raft.Raft
	self      raft.ServerID
	timeout   time.Duration // the heartbeat timeout
	candidacy *candidacy

	// These events count only if they happened after the last contact with a leader.
	mu          sync.Mutex
	refusedAt   map[raft.ServerID]time.Time // when each voter last refused this node; guarded by mu
	outrankedAt time.Time                   // when this node last met a rival of higher rank; guarded by mu
}

func newFirstRound(r *raft.Raft, self raft.ServerID, timeout time.Duration, c *candidacy) *firstRound {
	return &firstRound{raft: r, self: self, timeout: timeout, candidacy: c, refusedAt: map[raft.ServerID]time.Time{}}
}

func (f *firstRound) isOver() bool { return time.Since(f.raft.LastContact()) >= 2*f.timeout }

// admitRival reports whether raft may decide on a rival's request. If not, the second rule refuses
// it. admitRival can block for a heartbeat timeout.
func (f *firstRound) admitRival(req *raft.RequestPreVoteRequest, stopped <-chan struct{}) bool {
	rival, lastIndex := raft.ServerID(req.ID), f.raft.LastIndex()
	winsTie := req.LastLogIndex == lastIndex && rival < f.self
	outranks := req.LastLogIndex > lastIndex || winsTie
	if outranks {
		f.mu.Lock()
		f.outrankedAt = time.Now()
		f.mu.Unlock()
	}

	f.awaitLeaderOrTimeout(rival, stopped)
	competes := f.raft.State() == raft.Candidate && !f.candidacy.isSuspended()
	if outranks || !competes || f.isOver() {
		return true
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	return f.refusedAt[rival].After(f.raft.LastContact())
}

// awaitLeaderOrTimeout delays a rival's request for the first rule, or until stopped is closed.
func (f *firstRound) awaitLeaderOrTimeout(rival raft.ServerID, stopped <-chan struct{}) {
	contact := f.raft.LastContact()
	if leader := followedLeader(f.raft); leader == "" || leader == rival {
		return
	}

	// raft has no event for a contact.
	for f.raft.State() == raft.Follower && f.raft.LastContact().Equal(contact) && !f.isOver() {
		select {
		case <-time.After(f.timeout / 200):
		case <-stopped:
			return
		}
	}
}

// countResponse records a voter's response to this node, and reports whether it counts as a pre-vote.
func (f *firstRound) countResponse(voter raft.ServerID, granted bool) bool {
	f.mu.Lock()
	defer f.mu.Unlock()

	if !granted {
		f.refusedAt[voter] = time.Now()
		return false
	}
	return f.isOver() || !f.outrankedAt.After(f.raft.LastContact())
}
