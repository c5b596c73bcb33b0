package cluster

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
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
// cannot start until the leader answers these, so handle is called as soon as the catalog is open.
func (l *RaftLog) handle() {
	l.Link.Handle("POST /v1/propose", Answering(func(r *http.Request) ([]byte, error) {
		b, err := l.readProposal(r, maxProposal)
		if err != nil {
			return nil, err
		}
		return l.Replica.Proposer.Accept(r.Context(), peer.From(r).Node, b)
	}))
	l.Link.Handle("GET /v1/index", Answering(func(r *http.Request) ([]byte, error) {
		index, err := l.Replica.Progress.CommittedIndex(r.Context())
		return strconv.AppendUint(nil, index, 10), err
	}))
	l.Link.Handle("GET /v1/settled", Answering(func(r *http.Request) ([]byte, error) {
		index, err := l.Replica.Progress.SettledIndex(r.Context())
		return strconv.AppendUint(nil, index, 10), err
	}))
}

// maxProposal is the maximum size in bytes of a proposal that is forwarded to the leader.
const maxProposal = 1 << 20

// readProposal is [ReadBody] for a request that contains a proposal.
func (l *RaftLog) readProposal(r *http.Request, limit int64) ([]byte, error) {
	return l.Replica.Proposer.Receive(peer.From(r).Node, func() ([]byte, error) { return ReadBody(r, limit) })
}

// Sync blocks until this node has applied everything that was committed before the call.
func (l *RaftLog) Sync(ctx context.Context) error {
	return l.awaitLeader(ctx, "/v1/index", l.Replica.Progress.CommittedIndex)
}

// Settle is like Sync, but also waits for pending entries: those that are in some node's log, and
// may still be committed later.
func (l *RaftLog) Settle(ctx context.Context) error {
	return l.awaitLeader(ctx, "/v1/settled", l.Replica.Progress.SettledIndex)
}

// awaitLeader requests a log index from the leader at the given URL path, and blocks until this
// node has applied that index. If this node is the leader, it calls localIndex instead.
func (l *RaftLog) awaitLeader(ctx context.Context, path string,
	localIndex func(context.Context) (uint64, error)) error {
	lead, ok := l.Members.Leader()
	if !ok {
		return fmt.Errorf("there is no leader: %w", artifact.ErrNoQuorum)
	}

	if lead.ID == l.Replica.ID() {
		index, err := localIndex(ctx)
		if err != nil {
			return err
		}
		return l.Replica.Progress.AwaitApplied(ctx, index)
	}

	whileLeader, cancel := l.Members.WhileLeader(ctx, lead.ID)
	defer cancel()

	var b []byte
	resp, err := do(whileLeader, l.Link, lead, peer.Request{Path: path})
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

// appliedHeader carries the index of the last Raft log entry that the sender has applied. The
// receiver waits until it has applied that entry too, because verifying the request may require
// checksum database tree heads that were committed only recently.
const appliedHeader = "Modmirror-Applied"

// applyTimeout is how long a peer's request waits for this node to catch up with the log.
const applyTimeout = 10 * time.Second

// call sends a request to a member with appliedHeader set, and returns the response body. It gives
// up if the member stops answering status requests.
func (l *RaftLog) call(ctx context.Context, m peer.Member, q peer.Request) (answer []byte, err error) {
	index, err := l.Replica.Catalog.Applied(ctx)
	if err != nil {
		return nil, err
	}
	q.Header = http.Header{appliedHeader: {strconv.FormatUint(index, 10)}}

	callCtx, cancel := l.Members.cancelWhen(ctx, func() error {
		// An upload can saturate the link, so that polls time out. Its own connection notices a stall.
		if q.Bulk && !stall.Latest(ctx).At.IsZero() {
			return nil
		}
		return l.Members.checkAlive(m)
	})
	defer cancel()

	resp, err := do(callCtx, l.Link, m, q)
	if err == nil {
		answer, _, err = ReadAnswer(resp)
	}
	if err != nil {
		return nil, fmt.Errorf("node %s: %w", m.Name, err)
	}
	return answer, nil
}

// awaitApplied blocks until this node has applied the index in a request's appliedHeader.
func (l *RaftLog) awaitApplied(ctx context.Context, applied string) error {
	index, err := strconv.ParseUint(applied, 10, 64)
	if err != nil {
		return fmt.Errorf("%s: %q: %w", appliedHeader, applied, artifact.ErrMalformed)
	}

	ctx, cancel := context.WithTimeout(ctx, applyTimeout)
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
