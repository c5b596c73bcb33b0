package replicate

import (
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// announcer notifies the followers as soon as an entry is committed. raft itself notifies them only
// with the next entry or after CommitTimeout. That would slow down every write on a follower,
// because a write returns only after the follower has applied it.
//
// The announcer sends the same request that raft would send, so a late or lost announcement is
// harmless. If an announcement overtakes the entry that it refers to, the follower simply rejects
// it.
type announcer struct {
	core *raftCore

	mu      sync.Mutex
	latest  *raft.AppendEntriesRequest // the newest announcement; guarded by mu
	sending map[raft.ServerID]bool     // followers for which a send goroutine is running; guarded by mu
	wg      sync.WaitGroup             // tracks the send goroutines; only the proposal queue starts them
}

// announce sends the commit index to all followers in the background. This node must have proposed
// and committed the entry at that index. The request carries that entry's term, in which this node
// was the leader, so it is valid even if the node has since lost the leadership.
func (a *announcer) announce(index uint64) {
	others := a.core.otherServers()
	if len(others) == 0 {
		return
	}

	var entry raft.Log
	if err := a.core.store.GetLog(index, &entry); err != nil {
		// Skipping the announcement only causes a delay, since raft will send the commit index
		// itself.
		return
	}
	req := &raft.AppendEntriesRequest{
		RPCHeader:         a.core.rpcHeader(),
		Term:              entry.Term,
		PrevLogEntry:      index,
		PrevLogTerm:       entry.Term,
		LeaderCommitIndex: index,
	}

	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest != nil && a.latest.LeaderCommitIndex > index {
		return
	}

	a.latest = req
	for _, s := range others {
		if !a.sending[s.ID] {
			a.sending[s.ID] = true
			a.wg.Go(func() { a.send(s, req) })
		}
	}
}

// send sends req to one follower, and then any newer request. If the follower lacks the entry,
// send retries a few times, because raft is about to deliver it.
func (a *announcer) send(to raft.Server, req *raft.AppendEntriesRequest) {
	const maxTries = 5

	for try := 0; ; try++ {
		lacksEntry, err := a.sendOnce(to, req)
		if lacksEntry && try < maxTries {
			select {
			case <-time.After(backoff(try)):
			case <-a.core.closing:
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

// sendOnce sends req to a follower. It prefers raft's pipeline, where req cannot overtake its entry
// and the next announcement need not wait for a response.
func (a *announcer) sendOnce(to raft.Server, req *raft.AppendEntriesRequest) (lacksEntry bool, err error) {
	if t, ok := a.core.transport.(*netTransport); ok {
		if p := t.pipelineTo(to.ID); p != nil && p.announce(req) {
			return false, nil
		}
	}

	// The response only decides whether to retry. If the follower is far behind or in a later term,
	// raft's own replication deals with that.
	var resp raft.AppendEntriesResponse
	err = a.core.transport.AppendEntries(to.ID, to.Address, req, &resp)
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
