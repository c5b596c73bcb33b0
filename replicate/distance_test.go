package replicate

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"modmirror/mirror/artifact"
)

func TestCommitOnArrival(t *testing.T) {
	const term, committed = 5, 9
	command := raft.Log{Type: raft.LogCommand, Term: term}
	inherited := raft.Log{Type: raft.LogCommand, Term: term - 1}
	membership := raft.Log{Type: raft.LogConfiguration, Term: term}

	for _, test := range []struct {
		name    string
		voters  string // L is the leader, and F the follower
		entries []raft.Log
		want    uint64
	}{
		{"three voters", "LFa", []raft.Log{command, command}, 11},
		{"two voters", "LF", []raft.Log{command}, 10},
		{"four voters", "LFab", []raft.Log{command}, committed},
		{"five voters", "LFabc", []raft.Log{command}, committed},
		{"the follower does not vote", "Lab", []raft.Log{command}, committed},
		{"the leader has lost its vote", "Fab", []raft.Log{command}, committed},
		{"no entries", "LFa", nil, committed},
		{"an entry of an earlier term", "LFa", []raft.Log{inherited}, committed},
		{"an earlier term and then this one", "LFa", []raft.Log{inherited, command}, 11},
		{"a change of membership comes last", "LFa", []raft.Log{command, membership}, 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			var members []raft.Server
			for _, id := range strings.Split("LFabc", "") {
				s := raft.Server{ID: raft.ServerID(id), Suffrage: raft.Nonvoter}
				if strings.Contains(test.voters, id) {
					s.Suffrage = raft.Voter
				}
				members = append(members, s)
			}

			req := &raft.AppendEntriesRequest{Term: term, LeaderCommitIndex: committed}
			req.ID = []byte("L")
			for i, entry := range test.entries {
				entry.Index = uint64(committed + 1 + i)
				req.Entries = append(req.Entries, &entry)
			}

			if got := commitOnArrival(req, "F", members); got != test.want {
				t.Errorf("commitOnArrival = %d, want %d", got, test.want)
			}
		})
	}
}

// A node that synchronizes with the leader sees every write that has returned on a follower, even
// if the follower's acknowledgement is still on its way.
func TestCommittedIndexCoversWritesOfFollowers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := distantCluster(t, ProfileWAN, func(string) (time.Duration, bool) { return 80 * time.Millisecond, true })
		lead := c.leader()

		for i := range 60 {
			n := c.nodes[i%3]
			l := artifact.Listing{Path: fmt.Sprint("example.com/m", i), Listed: time.Now().UTC().Truncate(time.Second)}
			if err := n.Publisher.PublishListing(t.Context(), l); err != nil {
				t.Fatal(err)
			}

			applied, err := n.Catalog.Applied(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			if got, err := lead.Progress.CommittedIndex(t.Context()); err != nil || got < applied {
				t.Fatalf("CommittedIndex = %d, %v; want at least %d, which node %d has applied", got, err, applied, i%3)
			}
		}
	})
}
