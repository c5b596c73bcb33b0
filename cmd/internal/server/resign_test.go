//go:build long

package server

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/mirrortest/memnet"
	"modmirror/mirror/mirrortest/poll"
)

func (z *zones) others(n *simNode) []*simNode {
	return slices.DeleteFunc(slices.Clone(z.nodes), func(o *simNode) bool { return o == n })
}

// dropLarge limits the size of the packets that a node sends to its peers, and of those that it
// receives. 0 means no limit.
func (z *zones) dropLarge(n *simNode, out, in int) {
	for _, o := range z.others(n) {
		z.net.wires.DropLarge(way{n.ip, o.ip}.link(), out)
		z.net.wires.DropLarge(way{o.ip, n.ip}.link(), in)
	}
}

// term returns the highest Raft term of all nodes.
func (z *zones) term() (term uint64) {
	for _, n := range z.nodes {
		st, _ := n.serving().n.replica.Status(z.t.Context())
		term = max(term, st.Term)
	}
	return term
}

// leaderChanges returns how often each node has seen another node become the leader.
func leaderChanges(nodes []*simNode) map[*simNode]int64 {
	changes := make(map[*simNode]int64)
	for _, n := range nodes {
		_, changes[n], _ = n.serving().n.replica.Leader()
	}
	return changes
}

// startLargeProposal proposes an entry of more than 10 kB in the background, and retries in an
// outage.
func (z *zones) startLargeProposal(n *simNode) {
	now := time.Now().Truncate(time.Second)
	listing := artifact.Listing{Path: fmt.Sprint("example.com/at", now.Unix()), Listed: now}
	for i := range 500 {
		listing.Versions = append(listing.Versions, fmt.Sprintf("v1.%d.0-a-long-prerelease", i))
	}

	publisher := n.serving().n.replica.Publisher
	z.inBackground(func(ctx context.Context) {
		for range 30 {
			if err := publisher.PublishListing(ctx, listing); !errors.Is(err, artifact.ErrUnavailable) {
				if err != nil && ctx.Err() == nil {
					z.t.Error(err)
				}
				return
			}
			if !task.Sleep(ctx, time.Second) {
				return
			}
		}
	})
}

// proposeSmall proposes an entry that fits into a small packet.
func (z *zones) proposeSmall(n *simNode) error {
	now := time.Now().Truncate(time.Second)
	listing := artifact.Listing{Path: fmt.Sprint("example.com/small", now.Unix()), Versions: []string{"v1.0.0"}, Listed: now}
	return n.serving().n.replica.Publisher.PublishListing(z.t.Context(), listing)
}

// startSmallProposals has n propose a small entry every second, until leader is replaced.
func (z *zones) startSmallProposals(leader, n *simNode) {
	z.inBackground(func(ctx context.Context) {
		for ctx.Err() == nil && leads(leader) && z.proposeSmall(n) == nil {
			task.Sleep(ctx, time.Second)
		}
	})
}

func leads(n *simNode) bool { return n.serving().n.replica.IsActiveLeader() }

// preferFirst sets the number of voters, and gives the first of them a priority.
func preferFirst(voters int) func(*simNode) {
	return func(n *simNode) {
		n.sim.voters = voters
		if n.number < voters {
			n.role = config.RoleVoter
		}
		if n.number == 0 {
			n.extra = append(n.extra, "--leader-priority", "1")
		}
	}
}

// waitForPreferred returns the first node, after it has led for a few polls.
func (z *zones) waitForPreferred() *simNode {
	if !poll.WaitUntil(7*time.Minute, func() bool { return leads(z.nodes[0]) }) {
		z.t.Error("the preferred node does not lead")
	}
	z.sleep(5 * time.Second)
	return z.nodes[0]
}

// waitForLeaderAmong reports whether one of the nodes leads within 30 s of simulated time.
func (z *zones) waitForLeaderAmong(nodes []*simNode) bool {
	began := time.Now()
	if !poll.WaitUntil(30*time.Second, func() bool { return slices.ContainsFunc(nodes, leads) }) {
		z.t.Error("no healthy node leads after 30 s")
		return false
	}
	z.t.Logf("a healthy node leads after %v", time.Since(began))
	return true
}

func TestLeaderThatLosesLargePacketsIsReplaced(t *testing.T) {
	for _, tt := range []struct {
		name       string
		out, in    int
		isBusy     bool
		ownCommits bool
		fiveVoters bool
		trip       time.Duration
		flags      []string
	}{
		{name: "both directions", out: 1400, in: 1400, isBusy: true},
		{name: "outgoing, idle", out: 1400},
		{name: "incoming, idle", in: 1400},
		{name: "incoming, the leader commits", in: 1400, ownCommits: true},
		{name: "outgoing jumbo frames", out: 8000, isBusy: true},
		{name: "incoming jumbo frames", in: 8000, isBusy: true},
		{name: "five voters", out: 1400, in: 1400, fiveVoters: true},
		{name: "distant zones", out: 1400, trip: 150 * time.Millisecond, flags: []string{"--raft-profile", "wan"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			each, voters := 1, 3
			if tt.fiveVoters {
				each, voters = 2, 5
			}
			edit := func(n *simNode) {
				servePrivate(n)
				n.sim.net.setTrip(tt.trip)
				n.extra = append(n.extra, tt.flags...)
				preferFirst(voters)(n)
			}

			inZones(t, each, edit, func(z *zones) {
				preferred, healthy := z.waitForPreferred(), z.nodes[1:]

				z.dropLarge(preferred, tt.out, tt.in)
				if tt.isBusy {
					z.startLargeProposal(healthy[0])
				}
				if tt.ownCommits {
					z.startSmallProposals(preferred, preferred)
				}
				began := time.Now()
				if !z.waitForLeaderAmong(healthy) {
					return
				}

				term := z.term()
				for i, n := range healthy {
					z.get(n, harness.ArtifactPath(z.source.tagPrivate(i, i), artifact.Zip))
				}

				// The statuses from before the election last until the next poll.
				z.sleep(30*time.Second - time.Since(began))
				for _, n := range healthy {
					z.get(n, "/readyz?writes")
				}
				z.sleep(100 * time.Second)
				if got := z.term(); got != term {
					z.t.Errorf("the term has risen to %d while the fault lasts, want %d", got, term)
				}

				z.net.heal()
				z.awaitAll()
			})
		})
	}
}

// A leader that waited for the follower's polls to fail would need 17 s to a minute.
func TestLeaderResignsAfterOneLinkTestIfAProposalStalls(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, x, _ := z.roles()
		z.sleep(15 * time.Second) // longer than the pause after a link test during the start
		z.dropLarge(lead, 0, 8000)

		z.startLargeProposal(x)
		z.sleep(13 * time.Second)
		if lead.serving().n.replica.ResignedFor() == 0 {
			z.t.Error("the leader has not resigned 13 s after a proposal stalled")
		}

		z.net.heal()
		z.awaitAll()
	})
}

func TestLeaderStaysIfAProposalIsLateForAnotherReason(t *testing.T) {
	for name, fault := range map[string]func(z *zones, lead, sender *simNode){
		"only the sender's link loses large packets": func(z *zones, lead, sender *simNode) {
			z.dropLarge(sender, 8000, 0)
		},
		"the link into the leader is slow": func(z *zones, lead, sender *simNode) {
			o := z.others(lead)
			z.net.wires.Narrow(memnet.Shape{Rate: 2500}, way{o[0].ip, lead.ip}.link(), way{o[1].ip, lead.ip}.link())
		},
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				lead, x, _ := z.roles()
				z.sleep(5 * time.Second)
				fault(z, lead, x)

				z.startLargeProposal(x)
				z.sleep(time.Minute)
				if lead.serving().n.replica.ResignedFor() > 0 {
					z.t.Error("the leader has resigned")
				}

				z.net.heal()
				z.awaitAll()
			})
		})
	}
}

// The voters commit their small entries, and no other leader would get the replica's large one.
func TestLeaderStaysIfOnlyTheProposalOfAReplicaStalls(t *testing.T) {
	inZones(t, 2, nil, func(z *zones) {
		z.sleep(15 * time.Second)
		term := z.term()
		for _, n := range z.nodes {
			z.dropLarge(n, 8000, 8000)
		}

		z.startLargeProposal(z.named("a2"))
		z.sleep(time.Minute)
		if got := z.term(); got != term {
			z.t.Errorf("the term is %d, want %d", got, term)
		}

		z.net.heal()
		z.awaitAll()
	})
}

// The leader cannot connect to the restarted follower, so only the other one reports to it.
func TestBrokenLeaderIsReplacedAfterAFollowerRestarts(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, x, _ := z.roles()
		x.stop()
		z.dropLarge(lead, 1400, 1400)
		x.start()
		z.awaits("the follower serves", func() bool { return x.serving() != nil })
		z.waitForLeaderAmong(z.others(lead))

		z.net.heal()
		z.awaitAll()
	})
}

// blockNewConnections puts a stateful firewall around each of the nodes.
func (z *zones) blockNewConnections(nodes ...*simNode) {
	for _, n := range nodes {
		for _, o := range z.others(n) {
			z.net.wires.BlockNewDials(way{n.ip, o.ip}.link())
			z.net.wires.BlockNewDials(way{o.ip, n.ip}.link())
		}
	}
}

func TestLeaderBehindFirewallDoesNotResignForStalledEntries(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead := z.lead().node
		z.sleep(5 * time.Second)
		z.blockNewConnections(z.nodes...)
		for _, n := range z.others(lead) {
			n.disk.setLogFault(simAllFull, 15*time.Second)
		}

		z.startLargeProposal(lead)
		z.sleep(time.Minute)
		if lead.serving().n.replica.ResignedFor() > 0 {
			z.t.Error("the leader has resigned")
		}

		z.net.heal()
		z.awaitAll()
	})
}

func TestLeaderBehindFirewallResignsIfAFollowerLosesItsConnection(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, x, _ := z.roles()
		z.sleep(5 * time.Second)
		z.blockNewConnections(lead)
		z.net.blockDials(x.ip, lead.ip)
		z.waitForLeaderAmong(z.others(lead))

		z.net.heal()
		z.awaitAll()
	})
}

// The leader's neighbour has every entry, and its proposals still arrive.
func TestLeaderLeavesAZoneThatLosesLargePackets(t *testing.T) {
	for _, tt := range []struct {
		name    string
		out, in int
		voters  int
	}{
		{name: "incoming, beside a replica", in: 1400, voters: 3},
		{name: "incoming, beside a voter", in: 1400, voters: 5},
		{name: "outgoing, beside a voter", out: 1400, voters: 5},
		{name: "both directions, beside a voter", out: 1400, in: 1400, voters: 5},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inZones(t, 2, preferFirst(tt.voters), func(z *zones) {
				preferred, neighbour := z.waitForPreferred(), z.nodes[3]
				healthy := slices.DeleteFunc(z.others(preferred), func(n *simNode) bool { return n == neighbour })
				for _, far := range healthy {
					for _, near := range []*simNode{preferred, neighbour} {
						z.net.wires.DropLarge(way{near.ip, far.ip}.link(), tt.out)
						z.net.wires.DropLarge(way{far.ip, near.ip}.link(), tt.in)
					}
				}

				before := leaderChanges(healthy)
				z.startLargeProposal(neighbour)
				z.startSmallProposals(preferred, neighbour)
				z.waitForLeaderAmong(healthy)

				// The term proves nothing, because the healthy voters can split their votes.
				for n, changes := range leaderChanges(healthy) {
					if got := changes - before[n]; got > 1 {
						z.t.Errorf("%s has seen %d new leaders, want 1", n.name, got)
					}
				}

				z.net.heal()
				z.awaitAll()
			})
		})
	}
}

func TestPreferredLeaderResignsAgainIfTheFaultReturns(t *testing.T) {
	inZones(t, 1, preferFirst(3), func(z *zones) {
		for range 2 {
			preferred := z.waitForPreferred()
			z.dropLarge(preferred, 1400, 1400)
			z.waitForLeaderAmong(z.others(preferred))

			z.net.heal()
			z.awaitAll()
		}
	})
}

func TestLeaderStaysIfAnElectionWouldNotHelp(t *testing.T) {
	for name, fault := range map[string]func(*zones){
		"one follower loses large packets": func(z *zones) {
			_, x, _ := z.roles()
			z.dropLarge(x, 1400, 1400)
		},
		"the logs of all followers are full": func(z *zones) {
			for _, n := range z.others(z.lead().node) {
				n.disk.setLogFault(simAllFull, 50*time.Second)
			}
		},
		"all links have long queues": func(z *zones) { z.net.setTrip(700 * time.Millisecond) },
	} {
		t.Run(name, func(t *testing.T) {
			inZones(t, 1, nil, func(z *zones) {
				lead, term := z.lead().node, z.term()

				fault(z)
				for range 6 {
					z.startLargeProposal(lead)
					z.sleep(10 * time.Second)
				}
				if got := z.term(); got != term {
					z.t.Errorf("the term is %d, want %d", got, term)
				}

				z.net.heal()
				z.awaitAll()
			})
		})
	}
}

// No handshake passes, so no other voter could be elected.
func TestLeaderStaysIfAllLinksLoseLargePackets(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, term := z.lead().node, z.term()
		for _, n := range z.nodes {
			z.dropLarge(n, 1400, 1400)
		}

		z.sleep(time.Minute)
		if err := z.proposeSmall(lead); err != nil || z.term() != term {
			z.t.Errorf("a small entry: %v in term %d, want a commit in term %d", err, z.term(), term)
		}

		z.net.heal()
		z.awaitAll()
	})
}

// As under saturation, some polls and all link tests fail, while a follower's proposals succeed.
func TestLeaderStaysWhileItCommitsForPeers(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		lead, x, y := z.roles()
		term := z.term()
		z.dropLarge(lead, 0, 8000)
		z.net.wires.DropLarge(way{y.ip, lead.ip}.link(), 1400)

		for range 20 {
			if err := z.proposeSmall(x); err != nil {
				z.t.Error(err)
			}
			z.sleep(3 * time.Second)
		}
		if got := z.term(); got != term {
			z.t.Errorf("the term is %d, want %d", got, term)
		}

		z.net.heal()
		z.awaitAll()
	})
}

// If all links drop large packets, each leader resigns only once.
func TestBrokenLinksEverywhereStartNoSeriesOfElections(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		for _, n := range z.nodes {
			z.dropLarge(n, 8000, 8000)
		}
		work := func() {
			for range 3 {
				z.startLargeProposal(z.nodes[0])
				z.sleep(30 * time.Second)
			}
		}

		work()
		term := z.term()
		work()
		if got := z.term(); got != term {
			z.t.Errorf("the term has risen to %d, want %d", got, term)
		}

		z.net.heal()
		z.awaitAll()
	})
}

// The status polls of this node work, because they need no jumbo frames.
func TestPriorityAvoidsVoterThatLosesLargePackets(t *testing.T) {
	inZones(t, 1, nil, func(z *zones) {
		_, x, _ := z.roles()
		x.stop()
		x.extra = append(x.extra, "--leader-priority", "1")
		x.start()
		z.awaitAll()

		term := z.term()
		z.dropLarge(x, 8000, 0)
		z.sleep(100 * time.Second)
		if got := z.term(); got != term {
			z.t.Errorf("the term is %d, want %d", got, term)
		}

		z.net.heal()
		z.sleep(4 * time.Minute)
		z.awaits("the preferred node leads", x.serving().n.replica.IsActiveLeader)
	})
}
