package replicate

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// CommittedIndex returns an index that the catalog reaches, also right after raft's internal
// entries.
func TestCommittedIndexIsApplied(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		lead := c.leader()
		for range 3 {
			if err := lead.core.raft.Barrier(0).Error(); err != nil {
				t.Fatal(err)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), longEnough)
		defer cancel()
		index, err := lead.Progress.CommittedIndex(ctx)
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range c.nodes {
			if err := n.Progress.AwaitApplied(ctx, index); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
		}
	})
}

// Reads see an entry before the state machine has invalidated the caches. A command that went on
// in between would read the old state from them.
func TestAwaitAppliedWaitsUntilCachesAreInvalidated(t *testing.T) {
	simulate(t, func(t *testing.T) {
		const path = "example.com/m"
		invalidating, invalidated := make(chan struct{}), make(chan struct{})
		c := &cluster{t: t, net: newNetwork(t)}
		c.config = func(i int, conf *Config) {
			if i == 1 {
				conf.OnListing = func(listed string) {
					if listed == path {
						close(invalidating)
						<-invalidated
					}
				}
			}
		}
		c.grow(3)

		ctx, cancel := context.WithTimeout(t.Context(), longEnough)
		defer cancel()
		listing := artifact.Listing{Path: path, Versions: []string{"v1.0.0"}, Listed: time.Now()}
		result, err := c.leader().Proposer.propose(ctx, catalog.ListingCommand{Listing: listing})
		if err != nil {
			t.Fatal(err)
		}
		<-invalidating

		done := make(chan error, 1)
		go func() { done <- c.nodes[1].Progress.AwaitApplied(ctx, result.Index) }()
		synctest.Wait()
		if len(done) > 0 {
			t.Error("AwaitApplied has returned before the caches were invalidated")
		}

		close(invalidated)
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
}

// A snapshot that ends at a barrier raises the applied index of only one node. The others reach that
// index too, without another write.
func TestAwaitAppliedPassesBarriers(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.publish("example.com/a", "v1.0.0")
		time.Sleep(time.Minute) // simulated; the nodes register and raise the level, and then write nothing
		lead := c.leader()
		if err := errors.Join(lead.core.raft.Barrier(0).Error(), lead.core.raft.Snapshot().Error()); err != nil {
			t.Fatal(err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), longEnough)
		defer cancel()
		index, err := lead.Catalog.Applied(ctx)
		if err != nil || index != lead.core.raft.LastIndex() {
			t.Fatalf("the leader has applied entry %d, %v; want the barrier %d", index, err, lead.core.raft.LastIndex())
		}
		for i, n := range c.nodes {
			if err := n.Progress.AwaitApplied(ctx, index); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
			if covered, err := n.Progress.Covered(ctx); covered != index {
				t.Errorf("node %d: Covered = %d, %v; want %d", i, covered, err, index)
			}
		}

		if err := lead.Progress.AwaitApplied(ctx, index+1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("the wait for an entry that does not exist: %v", err)
		}
	})
}

// SettledIndex succeeds only on a leader with a quorum. A catalog at that index has all earlier
// publications.
func TestSettledIndex(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.publish("example.com/a", "v1.0.0")
		lead := c.leader()
		index, err := lead.Progress.SettledIndex(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for i, n := range c.nodes {
			if err := n.Progress.AwaitApplied(t.Context(), index); err != nil {
				t.Errorf("node %d: %v", i, err)
			}
			if seq, _ := n.Catalog.Root(); seq == 0 {
				t.Errorf("node %d does not have what was published before", i)
			}
			if _, err := n.Progress.SettledIndex(t.Context()); n != lead && !errors.Is(err, artifact.ErrUnavailable) {
				t.Errorf("node %d, which does not lead: %v", i, err)
			}
		}
		for i, n := range c.nodes {
			if n != lead {
				c.close(i)
			}
		}
		// The leader keeps asking for a quorum until its lease ends.
		if index, err := lead.Progress.SettledIndex(t.Context()); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("without a majority: %d, %v", index, err)
		}
	})
}
