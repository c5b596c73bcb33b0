package replicate

import (
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/replicatetest"
)

// slowLog is a log on a slow disk, in a bubble of synctest.
type slowLog struct {
	logBackend
	delay atomic.Int64 // of each append, as a time.Duration
	fails atomic.Bool  // appends find the disk full, after the delay

	beforeTerm func(term uint64) // called before a term is written; may be nil
}

func (s *slowLog) StoreLogs(ls []*raft.Log) error {
	time.Sleep(time.Duration(s.delay.Load()))
	if s.fails.Load() {
		return errNoSpace
	}
	return s.logBackend.StoreLogs(ls)
}

func (s *slowLog) SetUint64(k []byte, v uint64) error {
	if s.beforeTerm != nil && string(k) == string(keyCurrentTerm) {
		s.beforeTerm(v)
	}
	return s.logBackend.SetUint64(k, v)
}

// slowCluster returns three voters on a fast network with the default timing. Node 0 leads.
func slowCluster(t *testing.T) (*cluster, *[3]slowLog) {
	c, logs := newDistantCluster(t), new([3]slowLog)
	c.net.way = func() time.Duration { return time.Millisecond }
	c.config = func(i int, conf *Config) {
		conf.HeartbeatTimeout, conf.CommitTimeout, conf.reconcileInterval = time.Second, 500*time.Millisecond, time.Second
		conf.TrailingLogs = 0
		conf.wrapLog = func(b logBackend) logBackend { logs[i].logBackend = b; return &logs[i] }
	}
	c.grow(3)
	if c.leader() != c.nodes[0] {
		t.Fatal("the founder does not lead")
	}
	return c, logs
}

// countCampaigns counts how often the nodes become candidates.
func countCampaigns(nodes []*Node) *atomic.Int64 {
	count := new(atomic.Int64)
	for _, n := range nodes {
		n.core.raft.RegisterObserver(raft.NewObserver(nil, false, func(o *raft.Observation) bool {
			if o.Data == raft.Candidate {
				count.Add(1)
			}
			return false
		}))
	}
	return count
}

// Followers whose appends take longer than the election timeout cause no election.
func TestSlowFollowers(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		slow, down []int
		delay      time.Duration
		fails      bool
	}{
		{name: "one", slow: []int{1}, delay: 3 * time.Second},
		{name: "both", slow: []int{1, 2}, delay: 3 * time.Second},
		{name: "both, a little", slow: []int{1, 2}, delay: 700 * time.Millisecond},
		{name: "one, and the other is down", slow: []int{1}, down: []int{2}, delay: 3 * time.Second},
		{name: "both, and their appends fail", slow: []int{1, 2}, delay: 3 * time.Second, fails: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			simulate(t, func(t *testing.T) {
				c, logs := slowCluster(t)
				for _, i := range test.down {
					c.close(i)
				}
				lead := c.nodes[0]
				term, campaigns := lead.core.raft.CurrentTerm(), countCampaigns(c.nodes[:3-len(test.down)])
				for _, i := range test.slow {
					logs[i].delay.Store(int64(test.delay))
					logs[i].fails.Store(test.fails)
				}
				for range 12 {
					for _, n := range c.nodes {
						if n != nil && n.core.raft.State() == raft.Leader {
							n.core.raft.Barrier(0)
						}
					}
					time.Sleep(5 * time.Second)
				}
				// A failed append does not reset raft's timer, so a follower can be a candidate until it
				// takes the next heartbeat.
				elections := lead.core.raft.CurrentTerm() - term
				t.Logf("%d elections, %d campaigns", elections, campaigns.Load())
				if elections > 0 || campaigns.Load() > 0 && !test.fails {
					t.Error("want none")
				}
				for i := range logs {
					logs[i].delay.Store(0)
					logs[i].fails.Store(false)
				}
				time.Sleep(test.delay)
				if err := c.leader().SumDBs.TrustDatabase(t.Context(), replicatetest.NewDatabase(t, "a.example.org").Key); err != nil {
					t.Error(err)
				}
			})
		})
	}
}

// A follower that is stuck in an append reports a leader that was elected meanwhile.
func TestBusyFollowerKnowsNewLeader(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c, logs := slowCluster(t)
		logs[2].delay.Store(int64(8 * time.Second))
		c.leader() // appends an entry
		time.Sleep(time.Second)
		logs[2].delay.Store(0)
		if err := c.nodes[0].Handover.Transfer(t.Context(), ""); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		if id, _, _ := c.nodes[2].Leader(); id != c.nodes[1].ID() {
			t.Errorf("Leader() = %q, want %q", id, c.nodes[1].ID())
		}
		time.Sleep(8 * time.Second)
	})
}

// loneVoter is a raft node whose peers are played by a test.
type loneVoter struct {
	*raft.Raft
	t         *testing.T
	own, peer *raft.NetworkTransport
}

func newLoneVoter(t *testing.T, backend logBackend) *loneVoter {
	transport := func() *raft.NetworkTransport {
		tr, err := raft.NewTCPTransport("127.0.0.1:0", nil, 3, longEnough, io.Discard)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { tr.Close() })
		return tr
	}
	v := &loneVoter{t: t, own: transport(), peer: transport()}
	c := Config{HeartbeatTimeout: time.Hour}
	c.setDefaults()
	var err error
	own := newNetTransport(v.own)
	v.Raft, err = raft.NewRaft(c.raftConfig("voter"), &raft.MockFSM{}, backend, backend, raft.NewInmemSnapshotStore(), own)
	if err != nil {
		t.Fatal(err)
	}
	own.inbox.raft.Store(v.Raft)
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
	v := newLoneVoter(t, &slowLog{logBackend: raft.NewInmemStore(), beforeTerm: func(term uint64) {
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
	if newNetTransport(v.peer).AppendEntries("voter", v.own.LocalAddr(), req, &raft.AppendEntriesResponse{}) == nil {
		t.Error("a refused heartbeat counts towards the lease")
	}
}

// While raft is busy, the inbox accepts only the newest leader, and leaves raft's term alone.
func TestHeartbeatsWhileBusy(t *testing.T) {
	t.Parallel()
	writing, resume := make(chan struct{}), make(chan struct{})
	v := newLoneVoter(t, &slowLog{logBackend: raft.NewInmemStore(), beforeTerm: func(term uint64) {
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
