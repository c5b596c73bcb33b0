package raftadapter

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// announcer notifies the followers as soon as an entry is committed. raft itself notifies them only
// with the next entry or after CommitTimeout. That would slow down every write on a follower,
// because a write returns only after the follower has applied it.
//
// A short CommitTimeout cannot replace the announcer. raft sends a request to every follower after
// each timeout, also if the cluster is idle, and a write would still wait for the timeout.
//
// The announcer sends the same request that raft would send, so a late or lost announcement is
// harmless. If an announcement overtakes the entry that it refers to, the follower simply rejects
// it.
type announcer struct {
	mu      sync.Mutex
	latest  *raft.AppendEntriesRequest // the newest announcement; guarded by mu
	sending map[raft.ServerID]bool     // followers for which a send goroutine is running; guarded by mu
	wg      sync.WaitGroup             // tracks the send goroutines
}

// Announce tells the followers in the background that an entry is committed. This node, which the
// header names, must have proposed the entry. The request carries the entry's term, in which this
// node was the leader, so it is valid even if the node has since lost the leadership.
func (t *Transport) Announce(header raft.RPCHeader, entry *raft.Log, followers []raft.Server) {
	req := &raft.AppendEntriesRequest{
		RPCHeader:         header,
		Term:              entry.Term,
		PrevLogEntry:      entry.Index,
		PrevLogTerm:       entry.Term,
		LeaderCommitIndex: entry.Index,
	}

	a := &t.announcer
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest != nil && a.latest.LeaderCommitIndex > entry.Index {
		return
	}

	a.latest = req
	for _, s := range followers {
		if !a.sending[s.ID] {
			a.sending[s.ID] = true
			a.wg.Go(func() { a.send(t, s, req) })
		}
	}
}

// WaitAnnouncements blocks until all announcements have ended. Call it after the last Announce.
func (t *Transport) WaitAnnouncements() { t.announcer.wg.Wait() }

// send sends req to one follower, and then any newer request. If the follower lacks the entry,
// send retries a few times, because raft is about to deliver it.
func (a *announcer) send(t *Transport, to raft.Server, req *raft.AppendEntriesRequest) {
	const maxTries = 5
	const firstDelay = 40 * time.Millisecond

	for try := 0; ; try++ {
		lacksEntry, err := t.announceOnce(to, req)
		if lacksEntry && try < maxTries {
			select {
			case <-time.After(firstDelay << try):
			case <-t.inbox.stopped:
				try = maxTries
			}
			a.mu.Lock()
			req = a.latest
			a.mu.Unlock()
			continue
		}

		try = 0
		req = a.nextRequest(to.ID, req, err)
		if req == nil {
			return
		}
	}
}

// announceOnce sends req to a follower. It prefers raft's pipeline, where req cannot overtake its
// entry and the next announcement need not wait for a response.
func (t *Transport) announceOnce(to raft.Server, req *raft.AppendEntriesRequest) (lacksEntry bool, err error) {
	if p := t.pipelineTo(to.ID); p != nil && p.announce(req) {
		return false, nil
	}

	// The response only decides whether to retry. If the follower is far behind or in a later term,
	// raft's own replication deals with that.
	var resp raft.AppendEntriesResponse
	err = t.AppendEntries(to.ID, to.Address, req, &resp)
	return err == nil && !resp.Success && resp.Term <= req.Term, err
}

// nextRequest returns the next announcement for a follower, given the previous announcement and the
// error from sending it. If the send failed or there is nothing newer, it marks the follower's
// goroutine as finished and returns nil.
func (a *announcer) nextRequest(
	id raft.ServerID, previous *raft.AppendEntriesRequest, sendErr error,
) *raft.AppendEntriesRequest {
	a.mu.Lock()
	defer a.mu.Unlock()

	if sendErr != nil || a.latest == previous {
		delete(a.sending, id)
		return nil
	}
	return a.latest
}
