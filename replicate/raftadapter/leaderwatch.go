package raftadapter

import (
	"context"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
)

// WatchLeader makes this node, whose id is self, give up a silent leader after exactly one heartbeat
// timeout. raft alone takes up to three, and refuses its vote until then. WatchLeader runs until ctx
// is done. Call it after [Transport.Attach].
//
// This deposes no working leader. An election needs a quorum that has heard nothing for a timeout,
// and by then the leader's lease has run out. If the first round has no winner, raft's random
// timers start the next ones.
func (t *Transport) WatchLeader(ctx context.Context, self raft.ServerID) {
	r := t.inbox.raft.Load()
	timeout := r.ReloadableConfig().HeartbeatTimeout
	t.inbox.firstRound.Store(newFirstRound(r, self, timeout, &t.candidacy))

	var connecting sync.WaitGroup
	defer connecting.Wait()

	staysSilent := func(contact time.Time, d time.Duration) bool {
		return task.Sleep(ctx, d-time.Since(contact)) && r.LastContact().Equal(contact) && followedLeader(r) != ""
	}

	var contact time.Time
	for ctx.Err() == nil {
		if r.LastContact().Equal(contact) {
			task.Sleep(ctx, timeout/2)
			continue
		}

		contact = r.LastContact()
		if !staysSilent(contact, timeout/2) {
			continue
		}

		for _, voter := range fellowVoters(r, self) {
			for range idleConns {
				connecting.Go(func() { t.connect(ctx, voter) })
			}
		}
		if staysSilent(contact, timeout) {
			_ = ElectNow(r) // raft has accepted these timeouts before
		}
	}
}

// followedLeader returns the leader if r is a follower that has one, and otherwise "".
func followedLeader(r *raft.Raft) raft.ServerID {
	if r.State() != raft.Follower {
		return ""
	}
	_, id := r.LeaderWithID()
	return id
}

// fellowVoters returns the voters whose votes self could get if the leader has failed.
func fellowVoters(r *raft.Raft, self raft.ServerID) (voters []raft.Server) {
	for _, s := range r.GetConfiguration().Configuration().Servers {
		isVoter := s.Suffrage == raft.Voter
		if s.ID == self && !isVoter {
			return nil
		}
		if isVoter && s.ID != self && s.ID != followedLeader(r) {
			voters = append(voters, s)
		}
	}
	return voters
}

// connect leaves a working connection to a voter in raft's pool. Followers send each other nothing,
// so an election would otherwise begin with a handshake of three round trips. The request has term
// 0, which raft ignores.
func (t *Transport) connect(ctx context.Context, to raft.Server) {
	send := func() error {
		req := &raft.AppendEntriesRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax}}
		return t.NetworkTransport.AppendEntries(to.ID, to.Address, req, new(raft.AppendEntriesResponse))
	}

	// A pooled connection fails if the voter has restarted since its last use.
	if send() != nil && ctx.Err() == nil {
		_ = send() // raft reports an unreachable voter when it requests the vote
	}
}
