package raftadapter

import (
	"fmt"
	"io"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/mirrortest/poll"
)

// termHook calls a function before each write of the term.
type termHook struct {
	Backend
	beforeTerm func(term uint64)
}

func (s *termHook) SetUint64(k []byte, v uint64) error {
	if string(k) == string(KeyCurrentTerm) {
		s.beforeTerm(v)
	}
	return s.Backend.SetUint64(k, v)
}

// loneVoter is a raft node whose peers are played by a test.
type loneVoter struct {
	*raft.Raft
	t         *testing.T
	own, peer *raft.NetworkTransport
}

func newLoneVoter(t *testing.T, backend Backend) *loneVoter {
	transport := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 3, longEnough, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tr.Close() })
		return tr
	}
	v := &loneVoter{t: t, own: transport(), peer: transport()}
	conf := raft.DefaultConfig()
	conf.LocalID, conf.LogOutput = "voter", io.Discard
	conf.HeartbeatTimeout, conf.ElectionTimeout = time.Hour, time.Hour
	var err error
	own := wrapTransport(v.own)
	v.Raft, err = raft.NewRaft(conf, &raft.MockFSM{}, backend, backend, raft.NewInmemSnapshotStore(), own)
	if err != nil {
		t.Fatal(err)
	}
	own.Attach(v.Raft)
	t.Cleanup(func() { v.Shutdown().Error() })
	return v
}

// header makes all requests come from one peer: raft refuses to vote against its known leader.
func (v *loneVoter) header() raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("peer"), Addr: []byte(v.peer.LocalAddr())}
}

func (v *loneVoter) append(req raft.AppendEntriesRequest) bool {
	var resp raft.AppendEntriesResponse
	req.RPCHeader = v.header()
	if err := v.peer.AppendEntries("voter", v.own.LocalAddr(), &req, &resp); err != nil {
		v.t.Error(err)
	}
	return resp.Success
}

func (v *loneVoter) vote(term uint64) bool {
	var resp raft.RequestVoteResponse
	req := &raft.RequestVoteRequest{RPCHeader: v.header(), Term: term}
	if err := v.peer.RequestVote("voter", v.own.LocalAddr(), req, &resp); err != nil {
		v.t.Error(err)
	}
	return resp.Granted
}

// A heartbeat of term 7 whose write of the term is slow must not undo a vote in term 8.
func TestHeartbeatDoesNotUndoVote(t *testing.T) {
	t.Parallel()
	writing, voted := make(chan struct{}), make(chan struct{})
	v := newLoneVoter(t, &termHook{Backend: raft.NewInmemStore(), beforeTerm: func(term uint64) {
		if term == 7 {
			close(writing)
			select {
			case <-voted:
			case <-time.After(200 * time.Millisecond): // a correct voter waits for this write
			}
		}
	}})
	var wg sync.WaitGroup
	wg.Go(func() { v.append(raft.AppendEntriesRequest{Term: 7}) })
	<-writing
	if !v.vote(8) {
		t.Error("no vote")
	}
	close(voted)
	wg.Wait()
	if v.append(raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Index: 1, Term: 7}}}) {
		t.Error("an entry of term 7 is acknowledged after a vote in term 8")
	}
	req := &raft.AppendEntriesRequest{RPCHeader: v.header(), Term: 7}
	if wrapTransport(v.peer).AppendEntries("voter", v.own.LocalAddr(), req, &raft.AppendEntriesResponse{}) == nil {
		t.Error("a refused heartbeat counts towards the lease")
	}
}

// While raft is busy, the inbox accepts only the newest leader, and leaves raft's term alone.
func TestHeartbeatsWhileBusy(t *testing.T) {
	t.Parallel()
	writing, resume := make(chan struct{}), make(chan struct{})
	v := newLoneVoter(t, &termHook{Backend: raft.NewInmemStore(), beforeTerm: func(term uint64) {
		if term == 7 {
			close(writing)
			<-resume
		}
	}})
	var wg sync.WaitGroup
	wg.Go(func() { v.append(raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Index: 1, Term: 7}}}) })
	<-writing
	var got string
	for _, term := range []uint64{6, 7, 9, 7} {
		got += fmt.Sprintf("%d:%t ", term, v.append(raft.AppendEntriesRequest{Term: term}))
	}
	if want := "6:false 7:true 9:true 7:false "; got != want || v.CurrentTerm() != 0 {
		t.Errorf("heartbeats: %s, and raft is in term %d; want %s and 0", got, v.CurrentTerm(), want)
	}
	close(resume)
	wg.Wait()
	poll.WaitFor(t, "term of the newest heartbeat", func() bool { return v.CurrentTerm() == 9 })
}

// A node that has campaigned is in a term that its inbox has not seen in any request. The inbox
// must not confirm the old leader while raft refuses that leader's entries.
func TestHeartbeatAfterOwnCampaign(t *testing.T) {
	t.Parallel()
	v := newLoneVoter(t, raft.NewInmemStore())
	v.vote(8)
	requests := make(chan raft.RPC)
	in := newInbox(requests) // the inbox has not seen the vote
	in.raft.Store(v.Raft)
	in.start()
	defer in.stop()
	requests <- raft.RPC{Command: &raft.AppendEntriesRequest{Term: 7, PrevLogEntry: 1, PrevLogTerm: 7}}
	<-in.toRaft
	answer := make(chan raft.RPCResponse, 1)
	in.receiveHeartbeat(raft.RPC{Command: &raft.AppendEntriesRequest{Term: 7}, RespChan: answer})
	if got := (<-answer).Response.(*raft.AppendEntriesResponse); got.Success || got.Term != 8 {
		t.Errorf("a heartbeat of term 7 in term 8: success %t, term %d; want false, 8", got.Success, got.Term)
	}
}

// A follower does not commit an old leader's entry that the new leader's request does not cover.
func TestCommitOnlyMatchedEntries(t *testing.T) {
	t.Parallel()
	v := newLoneVoter(t, raft.NewInmemStore())
	v.append(raft.AppendEntriesRequest{Term: 7, Entries: []*raft.Log{{Index: 1, Term: 7}, {Index: 2, Term: 7}}})
	v.append(raft.AppendEntriesRequest{Term: 8, PrevLogEntry: 1, PrevLogTerm: 7, LeaderCommitIndex: 2})
	if got := v.CommitIndex(); got != 1 {
		t.Errorf("CommitIndex() = %d, want 1", got)
	}
}
