package replicate

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate/catalog"
)

func TestFactsSurviveUpgradeAndExpiry(t *testing.T) {
	simulate(t, func(t *testing.T) {
		need := catalog.NeededLevel(catalog.FactsCommand{})
		level := []int{need - 1, need - 1, need - 1}
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) { conf.level = level[i] }
		c.grow(3)
		upgrade := func(i int) {
			c.close(i)
			level[i] = need
			c.open(i)
			c.registered(i)
		}

		var ticks atomic.Int64 // the simulated clock stands still between commits
		audit := func(action, reason string, buckets ...string) {
			a := catalog.Audit{Time: time.Unix(ticks.Add(1), 0), Actor: "root@host", Action: action, Reason: reason}
			if err := c.nodes[0].Proposer.AuditWith(t.Context(), a, catalog.Facts{Addresses: buckets}); err != nil {
				t.Error(err)
			}
		}
		waitBuckets := func(level int, want ...string) {
			for _, n := range c.nodes {
				poll.WaitFor(t, fmt.Sprint("the addresses ", want, " at level ", level), func() bool {
					l, _ := n.Levels.Level(context.Background())
					got, _ := n.Catalog.Facts(context.Background(), catalog.ActionBucketMove)
					return l.Now == level && slices.Equal(got.Addresses, want)
				})
			}
		}

		upgrade(0)
		upgrade(1)
		audit(catalog.ActionBucketMove, "s3://first") // below that level, only the sentence has the facts
		waitBuckets(need-1, "s3://first")

		upgrade(2)
		waitBuckets(need, "s3://first")
		audit(catalog.ActionBucketMove, "any words", "s3://second")

		var writers sync.WaitGroup
		for i := range 50 {
			writers.Go(func() {
				for j := range 20 {
					audit(catalog.ActionTokenAdd, fmt.Sprint(i, j))
				}
			})
		}
		writers.Wait()

		deleted := 0
		for _, n := range c.nodes {
			count, err := n.Proposer.ExpireAudits(t.Context(), time.Now().Add(time.Hour))
			if err != nil {
				t.Error(err)
			}
			deleted += count
		}
		if deleted != 2 {
			t.Errorf("got %d expired entries, want the 2 before the newest 1,000", deleted)
		}
		waitBuckets(need, "s3://first", "s3://second")
	})
}
