package raftadapter

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/base/task"
)

// pipeline is a raft.AppendPipeline to one follower. It closes itself if a send blocks for too
// long, and tells the follower about commits as early as possible.
type pipeline struct {
	raft.AppendPipeline
	transport *Transport
	follower  raft.ServerID

	lock       task.Semaphore // held during a send; guards the fields below
	term       uint64         // the term of the requests
	sentEntry  uint64         // the index of the last entry that was sent
	sentCommit uint64         // the highest commit index that was sent
}

// AppendEntries implements raft.AppendPipeline.
func (p *pipeline) AppendEntries(
	req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if r := p.transport.inbox.raft.Load(); r != nil {
		// The term is read last. If it still matches, the members are those of the request's term.
		members := r.GetConfiguration().Configuration().Servers
		if r.CurrentTerm() == req.Term {
			req.LeaderCommitIndex = commitOnArrival(req, p.follower, members)
		}
	}

	p.lock <- struct{}{}
	defer p.lock.Release()
	return p.send(req, resp)
}

// commitOnArrival returns the commit index that holds once the follower has stored req's entries.
//
// An entry of the leader's term is committed as soon as a quorum has stored it (Raft paper, section
// 5.4.2). The leader fsyncs an entry before it sends it, and a follower fsyncs the entries of a
// request before it reads the commit index. So if these two nodes are a quorum, as with three
// voters, the request can declare its own entries committed. The follower then applies them one
// round trip sooner, and half a round trip before the leader does.
//
// Only a command can be the last such entry, because raft may send a change of membership before
// it reports the new members.
func commitOnArrival(req *raft.AppendEntriesRequest, follower raft.ServerID, members []raft.Server) uint64 {
	voters, holders := 0, 0
	for _, s := range members {
		if s.Suffrage != raft.Voter {
			continue
		}
		voters++
		if s.ID == follower || s.ID == raft.ServerID(req.ID) {
			holders++
		}
	}
	if holders <= voters/2 {
		return req.LeaderCommitIndex
	}

	for _, entry := range slices.Backward(req.Entries) {
		if entry.Type == raft.LogCommand && entry.Term == req.Term {
			return max(req.LeaderCommitIndex, entry.Index)
		}
	}
	return req.LeaderCommitIndex
}

// announce sends a request of the [announcer], unless its commit index was sent already. It does
// not wait for the response. It returns false if the committed entry has not passed this pipeline.
func (p *pipeline) announce(req *raft.AppendEntriesRequest) bool {
	p.lock <- struct{}{}
	defer p.lock.Release()

	if p.term != req.Term || p.sentEntry < req.PrevLogEntry {
		return false
	}
	if p.sentCommit >= req.LeaderCommitIndex {
		return true
	}

	_, err := p.send(req, new(raft.AppendEntriesResponse))
	return err == nil
}

// send writes a request to the connection. The caller must hold lock.
func (p *pipeline) send(req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.term = req.Term
	p.sentEntry = max(p.sentEntry, req.PrevLogEntry+uint64(len(req.Entries)))
	p.sentCommit = max(p.sentCommit, req.LeaderCommitIndex)

	stalled := time.AfterFunc(p.transport.sendTimeout, func() { _ = p.Close() })
	defer stalled.Stop()
	return p.AppendPipeline.AppendEntries(req, resp)
}

// Close implements raft.AppendPipeline. It is idempotent and safe for concurrent use.
func (p *pipeline) Close() error {
	p.transport.mu.Lock()
	delete(p.transport.pipelines, p)
	p.transport.mu.Unlock()
	return p.AppendPipeline.Close()
}
