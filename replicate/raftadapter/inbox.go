package raftadapter

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// inbox passes requests from other nodes to raft's main goroutine, one at a time.
//
// By default, raft handles each heartbeat on the goroutine of its connection, which races with the
// main goroutine (hashicorp/raft#695). The race can reset the term to an older value, so that a
// voter accepts entries from the old leader after voting for a new leader. The inbox avoids the
// race by passing heartbeats to the main goroutine too.
//
// The main goroutine can spend seconds on one request from the leader: in an fsync, waiting for
// Apply, or installing a snapshot. During that time the inbox answers heartbeats itself, so that
// the leader keeps its lease. Such an answer changes nothing in raft. It only confirms that this
// node has not voted in a later term. Checking raft's current term is enough for that, because raft
// raises the term before every vote, even a vote for itself. When the slow request is done, the
// inbox delivers the newest heartbeat to raft before any other request.
type inbox struct {
	requests   <-chan raft.RPC // incoming requests other than heartbeats
	heartbeats chan raft.RPC   // incoming heartbeats
	preVotes   chan raft.RPC   // pre-vote requests that firstRound has admitted
	toRaft     chan raft.RPC
	stopped    chan struct{}
	start      func() // starts the run goroutine; idempotent
	stop       func() // stops the run goroutine; idempotent

	// raft is nil until raft has started. Until then, the inbox does not answer any heartbeats
	// itself.
	raft atomic.Pointer[raft.Raft]
	// firstRound is nil until [Transport.WatchLeader] runs.
	firstRound atomic.Pointer[firstRound]
	// undelivered is the newest heartbeat that the inbox answered while raft was busy, and has yet
	// to pass on to raft. Only the [inbox.run] goroutine accesses it.
	undelivered  *raft.AppendEntriesRequest
	lastAnswered atomic.Pointer[heartbeat] // the last heartbeat that the inbox answered itself
}

// heartbeat is a leader's heartbeat request together with its arrival time.
type heartbeat struct {
	*raft.AppendEntriesRequest
	at time.Time
}

func newInbox(requests <-chan raft.RPC) *inbox {
	in := &inbox{
		requests:   requests,
		heartbeats: make(chan raft.RPC),
		preVotes:   make(chan raft.RPC),
		toRaft:     make(chan raft.RPC),
		stopped:    make(chan struct{}),
	}
	in.start = sync.OnceFunc(func() { go in.run() })
	in.stop = sync.OnceFunc(func() { close(in.stopped) })
	return in
}

// receiveHeartbeat hands a heartbeat to the inbox's goroutine. The transport calls it from the
// goroutine that reads the connection.
func (in *inbox) receiveHeartbeat(rpc raft.RPC) {
	select {
	case in.heartbeats <- rpc:
	case <-in.stopped:
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

// receivePreVote applies the rules of [firstRound] to a request. It needs its own goroutine, because
// it may wait for the next heartbeat.
func (in *inbox) receivePreVote(rpc raft.RPC, req *raft.RequestPreVoteRequest) {
	if round := in.firstRound.Load(); round != nil && !round.admitRival(req, in.stopped) {
		rpc.Respond(&raft.RequestPreVoteResponse{Term: round.raft.CurrentTerm()}, nil)
		return
	}

	select {
	case in.preVotes <- rpc:
	case <-in.stopped:
		rpc.Respond(nil, raft.ErrTransportShutdown)
	}
}

func (in *inbox) run() {
	for {
		var rpc raft.RPC
		if in.undelivered != nil {
			rpc = raft.RPC{Command: in.undelivered, RespChan: make(chan raft.RPCResponse, 1)}
			in.undelivered = nil
		} else {
			select {
			case rpc = <-in.heartbeats:
			case rpc = <-in.preVotes:
			case rpc = <-in.requests:
				if req, ok := rpc.Command.(*raft.RequestPreVoteRequest); ok {
					go in.receivePreVote(rpc, req)
					continue
				}
			case <-in.stopped:
				return
			}
		}
		in.deliver(rpc)
	}
}

// deliver passes rpc to raft, and answers heartbeats until raft has responded.
func (in *inbox) deliver(rpc raft.RPC) {
	// Heartbeats must not be answered while raft handles a request that can start a new term or an
	// election, such as a vote request. For those requests the channel stays nil.
	var heartbeats <-chan raft.RPC
	var term uint64
	switch req := rpc.Command.(type) {
	case *raft.AppendEntriesRequest:
		heartbeats = in.heartbeats
		term = req.Term
		// The local log is known to match the leader's only up to the last entry of this request
		// (Raft paper, figure 2). Later entries may come from a deposed leader. raft would commit
		// those too, so cap the commit index.
		req.LeaderCommitIndex = min(req.LeaderCommitIndex, req.PrevLogEntry+uint64(len(req.Entries)))
	case *raft.InstallSnapshotRequest:
		heartbeats = in.heartbeats
		term = req.Term
	case *raft.RequestPreVoteRequest:
		in.admitCandidate(&req.RPCHeader, req.LastLogIndex)
	case *raft.RequestVoteRequest:
		in.admitCandidate(&req.RPCHeader, req.LastLogIndex)
	}

	r := in.raft.Load()
	if r == nil {
		heartbeats = nil
	}

	answer := make(chan raft.RPCResponse, 1)
	select {
	case in.toRaft <- raft.RPC{Command: rpc.Command, Reader: rpc.Reader, RespChan: answer}:
	case <-in.stopped:
		return
	}

	for {
		select {
		case resp := <-answer:
			rpc.RespChan <- resp
			return
		case beat := <-heartbeats:
			term = in.answerHeartbeat(beat, max(term, r.CurrentTerm()))
		case <-in.stopped:
			return
		}
	}
}

// admitCandidate lets raft consider a candidate whose promotion this node may have missed.
//
// Suppose that A and B vote, A and C commit the promotion of C, and A dies. raft on B refuses C as
// a nonvoter, and C refuses B for its shorter log, so two of three voters never elect a leader.
// Raft's safety does not need the first check, because the candidate counts the votes by its own
// configuration. raft uses the id only for that check, and records a vote by address.
func (in *inbox) admitCandidate(h *raft.RPCHeader, lastIndex uint64) {
	r := in.raft.Load()
	if r == nil || lastIndex <= r.LastIndex() {
		return
	}

	for _, s := range r.GetConfiguration().Configuration().Servers {
		if s.Suffrage == raft.Voter {
			h.ID = []byte(s.ID)
			return
		}
	}
}

// answerHeartbeat responds to a heartbeat on behalf of raft. It rejects a heartbeat from before the
// given term, which must be the highest that this node has seen. It returns the new highest term.
func (in *inbox) answerHeartbeat(rpc raft.RPC, term uint64) uint64 {
	req := rpc.Command.(*raft.AppendEntriesRequest)
	accepted := req.Term >= term
	if accepted {
		term = req.Term
		in.undelivered = req
		in.lastAnswered.Store(&heartbeat{AppendEntriesRequest: req, at: time.Now()})
	}

	rpc.Respond(&raft.AppendEntriesResponse{
		RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax},
		Term:      term,
		Success:   accepted,
	}, nil)
	return term
}
