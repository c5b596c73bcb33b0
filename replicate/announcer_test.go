package replicate

import (
	"context"
	"fmt"
	"testing"
	"time"

	"modmirror/mirror/artifact"
)

// A follower learns at once that its proposal is committed, without waiting for CommitTimeout.
func TestFollowerHearsOfCommitAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 5)    // with three voters, an entry carries its own commit
		for i := range c.nodes { // from now on, CommitTimeout is longer than the test
			c.close(i)
		}
		c.config = func(_ int, conf *Config) { conf.CommitTimeout = time.Hour }
		for i := range c.nodes {
			c.open(i)
		}
		lead, now := c.leader(), time.Now().UTC().Truncate(time.Second)
		for i, n := range c.nodes {
			if n == lead {
				continue
			}
			ctx, cancel := context.WithTimeout(t.Context(), longEnough)
			defer cancel()
			if err := n.Publisher.PublishListing(ctx, artifact.Listing{Path: fmt.Sprintf("example.com/at%d", i), Versions: []string{"v1.0.0"}, Listed: now}); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
		}
	})
}
