package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/peer"
)

// RaftLog sends and serves the requests between nodes that depend on the Raft log, such as asking
// the leader for its commit index.
type RaftLog struct {
	Members *Members
	Link    *peer.Link
	Replica *replicate.Node
}

// handle registers the handlers for forwarded proposals and commit index requests. Other nodes
// cannot start until the leader answers these, so it is called as soon as the catalog is open.
func (l *RaftLog) handle() {
	l.Link.Handle("POST /v1/propose", Answering(func(r *http.Request) (any, error) {
		b, err := ReadBody(r, maxProposal)
		if err != nil {
			return nil, err
		}
		return l.Replica.Proposer.Accept(r.Context(), b)
	}))
	l.Link.Handle("GET /v1/index", Answering(func(r *http.Request) (any, error) {
		index, err := l.Replica.Progress.CommittedIndex(r.Context())
		return strconv.AppendUint(nil, index, 10), err
	}))
	l.Link.Handle("GET /v1/settled", Answering(func(r *http.Request) (any, error) {
		index, err := l.Replica.Progress.SettledIndex(r.Context())
		return strconv.AppendUint(nil, index, 10), err
	}))
}

// maxProposal is the maximum size in bytes of a proposal that is forwarded to the leader.
const maxProposal = 1 << 20

// Sync blocks until this node has applied everything that was committed before the call.
func (l *RaftLog) Sync(ctx context.Context) error {
	return l.awaitLeader(ctx, "/v1/index", l.Replica.Progress.CommittedIndex)
}

// Settle is like Sync, but also waits for entries in any node's log that can still be committed.
func (l *RaftLog) Settle(ctx context.Context) error {
	return l.awaitLeader(ctx, "/v1/settled", l.Replica.Progress.SettledIndex)
}

// awaitLeader requests a log index from the leader at the given URL path, and blocks until this
// node has applied that index. If this node is the leader, it gets the index from the callback
// instead.
func (l *RaftLog) awaitLeader(ctx context.Context, path string, own func(context.Context) (uint64, error)) error {
	lead, ok := l.Members.Leader()
	if !ok {
		return fmt.Errorf("there is no leader: %w", artifact.ErrNoQuorum)
	}

	if lead.ID == l.Replica.ID() {
		index, err := own(ctx)
		if err != nil {
			return err
		}
		return l.Replica.Progress.AwaitApplied(ctx, index)
	}

	var b []byte
	resp, err := do(ctx, l.Link, lead, peer.Request{Path: path})
	if err == nil {
		b, _, err = ReadAnswer(resp)
	}
	if err != nil {
		return fmt.Errorf("get the log index from the leader: %w", err)
	}

	index, err := strconv.ParseUint(string(b), 10, 64)
	if err != nil {
		return fmt.Errorf("the leader sent the malformed log index %q: %w", b, artifact.ErrUnavailable)
	}
	return l.Replica.Progress.AwaitApplied(ctx, index)
}

// appliedHeader carries the sender's applied index. The receiver waits until it has applied that
// index too, because it needs the same tree heads to verify the request's content.
const appliedHeader = "Modmirror-Applied"

// maxBehind is how long a peer's request waits for this node to catch up with the log.
const maxBehind = 10 * time.Second

// call sends a request to a member with appliedHeader set, and returns the response body. It gives
// up if the member stops answering status requests.
func (l *RaftLog) call(ctx context.Context, m peer.Member, q peer.Request) (answer []byte, err error) {
	index, err := l.Replica.Catalog.Applied(ctx)
	if err != nil {
		return nil, err
	}
	q.Header = http.Header{appliedHeader: {strconv.FormatUint(index, 10)}}

	ctx, cancel := l.Members.WhileAlive(ctx, m)
	defer cancel()
	resp, err := do(ctx, l.Link, m, q)
	if err == nil {
		answer, _, err = ReadAnswer(resp)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", m.Name, err)
	}
	return answer, nil
}

// await blocks until this node has applied the index in a request's appliedHeader.
func (l *RaftLog) await(ctx context.Context, applied string) error {
	index, err := strconv.ParseUint(applied, 10, 64)
	if err != nil {
		return fmt.Errorf("%s: %q: %w", appliedHeader, applied, artifact.ErrMalformed)
	}

	ctx, cancel := context.WithTimeout(ctx, maxBehind)
	defer cancel()
	return l.Replica.Progress.AwaitApplied(ctx, index)
}

// compareRoots passes the peers' Merkle roots to the replica, which detects diverged catalogs.
func (l *RaftLog) compareRoots() {
	for _, m := range l.Members.Others() {
		s, seen, ok := l.Members.LastStatus(m.ID)
		if root, err := tlog.ParseHash(s.Root); ok && seen.Healthy && err == nil {
			l.Replica.Roots.Compare(m.ID, s.Seq, root)
		}
	}
}

// confirmWait is how long an operator's command waits until the other nodes have applied its change.
const confirmWait = 3 * time.Second

// Unconfirmed is a node that may not have applied a change.
type Unconfirmed struct {
	Name    string `json:"name"`
	Answers bool   `json:"answers"` // true if the node is lagging, false if it is unreachable
}

// Confirm waits briefly until the other members have applied the log as far as this node, and
// returns those that have not. Each poll includes this node's status. Even a member that cannot
// apply a rule change therefore learns that it is missing one before Confirm returns; see
// [Freshness].
func (c *Cluster) Confirm(ctx context.Context) []Unconfirmed {
	l := c.Raft
	ctx, cancel := context.WithTimeout(ctx, confirmWait)
	defer cancel()

	index, err := l.Replica.Catalog.Applied(ctx)
	own := c.status.encoded(ctx)
	others := l.Members.Others()

	results := make([]Unconfirmed, len(others))
	var g sync.WaitGroup
	for i, m := range others {
		g.Go(func() {
			if applied, answers := l.awaitMember(ctx, m, index, own); !applied || err != nil {
				results[i] = Unconfirmed{Name: m.Name, Answers: answers}
			}
		})
	}
	g.Wait()
	return slices.DeleteFunc(results, func(u Unconfirmed) bool { return u.Name == "" })
}

// awaitMember polls the status of a member until it has applied the log up to index.
func (l *RaftLog) awaitMember(ctx context.Context, m peer.Member, index uint64,
	own json.RawMessage) (applied, answers bool) {
	for pause := 5 * time.Millisecond; ; pause = min(2*pause, 250*time.Millisecond) {
		b, err := l.Link.Call(ctx, peer.Request{Node: m.ID, Addr: m.Address, Path: "/v1/status"}, own, maxStatus)
		s, ok := ParseStatus(b).(*Status)
		if err != nil || !ok {
			return false, answers
		}

		answers = true
		if max(s.Applied, s.Covered) >= index {
			return true, true
		}
		if !artifact.Sleep(ctx, pause) {
			return false, true
		}
	}
}
