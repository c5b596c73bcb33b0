package raftadapter

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/mirrortest/memnet"
)

const (
	lanTrip = time.Millisecond
	wanTrip = 80 * time.Millisecond
)

func runWithVoters(t *testing.T, name string, config votersConfig, f func(*testing.T, *voters)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) { f(t, newVoters(t, config)) })
	})
}

// sendHeartbeat delivers a heartbeat of "a", which fixes the time of a follower's last contact.
func (c *voters) sendHeartbeat(to string) {
	header := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte("a"), Addr: []byte("a")}
	for id := range strings.SplitSeq(to, "") {
		response := make(chan raft.RPCResponse, 1)
		req := &raft.AppendEntriesRequest{RPCHeader: header, Term: c.nodes["a"].CurrentTerm()}
		c.nodes[id].transport.inbox.receiveHeartbeat(raft.RPC{Command: req, RespChan: response})
		<-response
	}
}

// wantPromptElection allows one timeout from now, and a round trip each for the pre-vote and the vote.
func (c *voters) wantPromptElection(winners string) {
	c.t.Helper()
	limit := heartbeatTimeout + 2*c.trip + 15*time.Millisecond

	leader, took := c.waitLeader(c.ids[1:])
	if !strings.Contains(winners, leader) || took > limit {
		c.t.Errorf("%s leads after %v, want one of %q within %v", leader, took, winners, limit)
	}

	time.Sleep(3 * heartbeatTimeout)
	if n := c.elections(); n != 1 {
		c.t.Errorf("got %d elections, want 1", n)
	}
}

func TestLeaderIsReplacedAfterOneTimeout(t *testing.T) {
	for _, tt := range []struct {
		name, ids      string
		later, shorter string // the voters that hear the leader last, and those that lack its last entry
		winners        string
	}{
		{name: "the lower id is later", ids: "abc", later: "b", winners: "b"},
		{name: "the higher id is later", ids: "abc", later: "c", winners: "b"},
		{name: "the lower id is later with a shorter log", ids: "abc", later: "b", shorter: "b", winners: "c"},
		{name: "the higher id is later with a shorter log", ids: "abc", later: "c", shorter: "c", winners: "b"},
		{name: "the lower id is later with a longer log", ids: "abc", later: "b", shorter: "c", winners: "b"},
		{name: "the higher id is later with a longer log", ids: "abc", later: "c", shorter: "b", winners: "c"},
		{name: "one of five is later", ids: "abcde", later: "b", winners: "bc"},
		{name: "two of five are later", ids: "abcde", later: "de", winners: "b"},
		{name: "two of five are later with shorter logs", ids: "abcde", later: "bc", shorter: "bc", winners: "d"},
	} {
		for _, trip := range []time.Duration{lanTrip, wanTrip} {
			for _, gap := range []time.Duration{0, trip / 4, 250 * time.Millisecond} {
				name := fmt.Sprintf("%s/by %v at %v", tt.name, gap, trip)
				runWithVoters(t, name, votersConfig{ids: tt.ids, trip: trip}, func(t *testing.T, c *voters) {
					c.cut("a", tt.shorter)
					c.write()
					c.cut("a", c.ids)

					c.sendHeartbeat(c.ids[1:])
					time.Sleep(gap)
					c.sendHeartbeat(tt.later)

					c.wantPromptElection(tt.winners)
				})
			}
		}
	}
}

func TestElectionDespiteFaultOfBestCandidate(t *testing.T) {
	config := votersConfig{ids: "abc", trip: wanTrip}

	runWithVoters(t, "its disk is full", config, func(t *testing.T, c *voters) {
		c.nodes["b"].transport.SuspendCandidacy(time.Hour)
		c.cut("a", c.ids)
		c.wantPromptElection("c")
	})

	runWithVoters(t, "its pooled connections are broken", config, func(t *testing.T, c *voters) {
		for range idleConns {
			go c.nodes["b"].transport.connect(t.Context(), raft.Server{ID: "c"})
		}
		time.Sleep(heartbeatTimeout)
		c.resetConnections()

		c.cut("a", c.ids)
		c.wantPromptElection("b")
	})

	wantSecondRound := func(t *testing.T, c *voters) {
		c.cut("a", c.ids)
		if _, took := c.waitLeader("c"); took > 3*heartbeatTimeout+3*c.trip {
			t.Errorf("c leads after %v, want it to win the second round", took)
		}
	}
	runWithVoters(t, "it cannot connect", config, func(t *testing.T, c *voters) {
		c.network.BlockDials(memnet.Link{From: "b", To: "c"})
		wantSecondRound(t, c)
	})
	runWithVoters(t, "it reaches no quorum", votersConfig{ids: "abcde", trip: wanTrip}, func(t *testing.T, c *voters) {
		c.cut("b", "de")
		c.cut("d", "e")
		wantSecondRound(t, c)
	})
}

func TestOneFollowerDeposesNoLeader(t *testing.T) {
	for _, older := range []string{"", "a", "b", "c"} {
		for _, from := range []string{"a", "ac"} {
			name := fmt.Sprintf("partitioned from %s with older voters %q", from, older)
			runWithVoters(t, name, votersConfig{ids: "abc", older: older, trip: wanTrip}, func(t *testing.T, c *voters) {
				// As after a stall of the process, all delayed packets arrive at once.
				for stall := 600 * time.Millisecond; stall < 20*time.Second; stall *= 2 {
					c.cut("b", from)
					time.Sleep(stall)
					c.network.Heal()
					time.Sleep(3 * heartbeatTimeout)
				}

				if leader := followedLeader(c.nodes["b"].Raft); leader != "a" || c.elections() > 0 {
					t.Errorf("b follows %q after %d elections, want a and none", leader, c.elections())
				}
			})
		}
	}
}

func TestSlowDisksCauseNoElection(t *testing.T) {
	config := votersConfig{ids: "abc", trip: wanTrip, diskDelay: func() time.Duration { return 3 * heartbeatTimeout }}
	runWithVoters(t, "an fsync takes three timeouts", config, func(t *testing.T, c *voters) {
		for range 10 {
			c.write()
			time.Sleep(4 * heartbeatTimeout)
		}

		if n := c.elections(); n > 0 {
			t.Errorf("got %d elections, want none", n)
		}
	})
}

func TestOlderVoterWinsOnceItNoticesTheFailure(t *testing.T) {
	for _, older := range []string{"b", "c"} {
		runWithVoters(t, older, votersConfig{ids: "abc", older: older, trip: lanTrip}, func(t *testing.T, c *voters) {
			c.cut("a", c.ids)
			time.Sleep(heartbeatTimeout / 4)
			c.sendHeartbeat(older) // so it refuses the other voter

			time.AfterFunc(heartbeatTimeout, func() { ElectNow(c.nodes[older].Raft) })
			c.wantPromptElection(older)
		})
	}
}

func TestOlderVoterOfLowerRankSplitsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newVoters(t, votersConfig{ids: "abc", older: "c", trip: wanTrip})
		c.nodes["c"].transport.connect(t.Context(), raft.Server{ID: "b"})
		c.cut("a", c.ids)
		c.sendHeartbeat("bc")

		time.AfterFunc(heartbeatTimeout, func() { ElectNow(c.nodes["c"].Raft) })
		c.wantPromptElection("b")
	})
}
