package replicate

import (
	"fmt"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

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
