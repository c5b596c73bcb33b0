package cluster

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

// confirmWait is how long an operator's command waits until the other nodes have applied its
// change.
const confirmWait = 3 * time.Second

// Unconfirmed is a node that may not have applied a change.
type Unconfirmed struct {
	Name    string `json:"name"`
	Answers bool   `json:"answers"` // true if the node is lagging, false if it is unreachable
}

// Confirm waits briefly until the other members have applied the log as far as this node, and
// returns those that have not. It polls the members, and sends this node's status with each poll.
// That status shows how far this node has applied the log. So even a member that cannot apply new
// entries learns, before Confirm returns, that its rules are out of date; see [Freshness].
func (c *Cluster) Confirm(ctx context.Context) []Unconfirmed {
	raftLog := c.Raft
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()

	index, indexErr := raftLog.Replica.Catalog.Applied(ctx)
	status := c.status.encoded(ctx)
	others := raftLog.Members.Others()

	results := make([]Unconfirmed, len(others))
	var wg sync.WaitGroup
	for i, m := range others {
		wg.Go(func() {
			// Poll even if the index could not be read, so that the member gets this node's status.
			applied, answers := raftLog.awaitMember(ctx, m, index, status)
			if !applied || indexErr != nil {
				results[i] = Unconfirmed{Name: m.Name, Answers: answers}
			}
		})
	}
	wg.Wait()
	return slices.DeleteFunc(results, func(u Unconfirmed) bool { return u.Name == "" })
}

// awaitMember polls the status of a member until it has applied the log up to index, a poll
// fails, or ctx is done. The answers result reports whether the member responded at least once.
func (l *RaftLog) awaitMember(ctx context.Context, m peer.Member, index uint64,
	status json.RawMessage) (applied, answers bool) {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		b, err := l.Link.Call(ctx, peer.Request{Node: m.ID, Addr: m.Address, Path: "/v1/status"}, status, maxStatus)
		s, ok := ParseStatus(b).(*Status)
		if err != nil || !ok {
			return false, answers
		}

		answers = true
		if max(s.Applied, s.Covered) >= index {
			return true, true
		}
		if !task.Sleep(ctx, pause) {
			return false, true
		}
	}
}
