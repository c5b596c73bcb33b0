package replicate

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"modmirror/mirror/artifact"
	"modmirror/mirror/mirrortest/property"
	"modmirror/replicate/catalog"
)

// The leader accepts a blob only with acks from a quorum of the current voters, from their current
// boots.
func TestAcks(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		c.join(c.add(), false)
		p := c.prepared(1)[0]
		lead := c.leader()
		voters := map[string]artifact.Ack{} // of the followers
		var one, two artifact.Ack
		for _, n := range c.nodes[:3] {
			if n != lead {
				voters[n.ID()] = n.Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})[0]
				one, two = two, voters[n.ID()]
			}
		}
		replica := c.nodes[3].Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})[0]
		changed := func(f func(a *artifact.Ack)) artifact.Ack {
			a := one
			f(&a)
			return a
		}
		for _, tt := range []struct {
			name string
			acks []artifact.Ack
			want string
		}{
			{"none", nil, "1 of 3 voters have stored it, 2 are needed"},
			{"of a nonvoter", []artifact.Ack{replica}, "is not a voter"},
			{"of nobody", []artifact.Ack{changed(func(a *artifact.Ack) { a.Node = "x" })}, "is not a voter"},
			{"its own twice", lead.Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest}), "1 of 3"},
			{"of an earlier start", []artifact.Ack{changed(func(a *artifact.Ack) { a.Starts-- })}, "in its start 0, but start 1 is registered"},
			{"of a later start", []artifact.Ack{changed(func(a *artifact.Ack) { a.Starts++ })}, "in its start 2"},
			{"too old", []artifact.Ack{changed(func(a *artifact.Ack) { a.At = a.At.Add(-maxAckAge - time.Minute) })}, "acked 1h1m"},
			{"of other bytes", []artifact.Ack{changed(func(a *artifact.Ack) { a.Ref = artifact.RefOf([]byte("x")) })}, "1 of 3"},
			{"of another size", []artifact.Ack{changed(func(a *artifact.Ack) { a.Ref.Size++ })}, "1 of 3"},
		} {
			p.Acks = tt.acks
			for _, n := range []*Node{lead, c.nodes[3]} { // a publishing replica has no vote, so its ack does not count
				_, err := n.Publisher.ProposeManifest(t.Context(), p)
				if !errors.Is(err, ErrTooFewAcks) || !errors.Is(err, artifact.ErrUnavailable) || n == lead && !strings.Contains(err.Error(), tt.want) {
					t.Errorf("acks %s: %v, want ErrTooFewAcks and %q", tt.name, err, tt.want)
				}
			}
		}
		if seq, _ := lead.Catalog.Root(); seq != 0 {
			t.Errorf("%d leaves of what was refused", seq)
		}
		p.Acks = []artifact.Ack{one, replica}
		if _, err := c.nodes[3].Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, ErrTooFewAcks) {
			t.Errorf("one voter and a nonvoter: %v", err)
		}
		p.Acks = []artifact.Ack{one, two}
		if _, err := c.nodes[3].Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Errorf("two voters: %v", err)
		}
		p.Acks = nil // a committed blob needs no acks
		if _, err := lead.Proposer.propose(t.Context(), catalog.PublishCommand{Publication: p}); err != nil {
			t.Errorf("again, without acks: %v", err)
		}
		other := c.prepared(2)[1]
		other.Acks = nil
		other.Manifest.Zip = artifact.Ref{}
		if _, err := c.nodes[3].Publisher.ProposeManifest(t.Context(), other); err != nil {
			t.Errorf("a publication without a blob: %v", err)
		}
	})
}

// Acks suffice exactly if a quorum of the voters has acked these bytes, each in its current boot
// and at most an hour before the newest ack. The sender's clock may show any time.
func TestBlobNeedsAcksFromQuorum(t *testing.T) {
	t.Parallel()
	blob, otherBlob := artifact.RefOf([]byte("a")), artifact.RefOf([]byte("b"))

	property.Check(t, func(rt *rapid.T) {
		boots := map[string]uint64{} // the current boot of each voter
		for i := range rapid.SampledFrom([]int{1, 2, 3, 4, 5}).Draw(rt, "voters") {
			boots[string(rune('A'+i))] = uint64(rapid.IntRange(1, 3).Draw(rt, "current boot"))
		}
		skew := time.Duration(rapid.IntRange(-48, 48).Draw(rt, "clock skew in hours")) * time.Hour
		sent := time.Now().Add(skew)

		acks := []artifact.Ack{{Node: "nonvoter", Ref: blob, At: sent}} // the sender's own ack
		holders := map[string]bool{}                                    // the voters with a valid ack
		for range rapid.IntRange(0, 12).Draw(rt, "acks") {
			ack := artifact.Ack{
				Node:   rapid.SampledFrom([]string{"A", "B", "C", "D", "E", "nonvoter"}).Draw(rt, "node"),
				Starts: uint64(rapid.IntRange(1, 3).Draw(rt, "boot of the ack")),
				Ref:    rapid.SampledFrom([]artifact.Ref{blob, blob, blob, otherBlob, {}}).Draw(rt, "blob"),
			}
			minutes := rapid.SampledFrom([]int{0, 1, 59, 61, 1 << 20}).Draw(rt, "age in minutes")
			ack.At = sent.Add(-time.Duration(minutes) * time.Minute)
			acks = append(acks, ack)

			boot, isVoter := boots[ack.Node]
			isCurrent := ack.Starts == boot && minutes < 60
			if isVoter && isCurrent && ack.Ref == blob {
				holders[ack.Node] = true
			}
		}

		var want error
		if 2*len(holders) <= len(boots) {
			want = ErrTooFewAcks
		}
		if got := checkBlob(blob, acks, boots); !errors.Is(got, want) {
			rt.Fatalf("checkBlob() = %v, want %v\nvoters: %v\nholders: %v\nacks: %+v", got, want, boots, holders, acks)
		}
	})
}

// A restarted voter must ack again, because its disk may be an older image.
func TestAckOfTheLifeBefore(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		p := c.prepared(1)[0]
		i := c.follower()
		old := c.nodes[i].Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})
		c.close(i)
		c.open(i)
		c.registered(i)
		lead := c.leader()
		p.Acks = old
		if _, err := lead.Publisher.ProposeManifest(t.Context(), p); !errors.Is(err, ErrTooFewAcks) {
			t.Errorf("ack of the life before: %v", err)
		}
		p.Acks = c.nodes[i].Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})
		if _, err := lead.Publisher.ProposeManifest(t.Context(), p); err != nil {
			t.Errorf("ack of this life: %v", err)
		}
	})
}

// The acks of a queued proposal are counted again after a member change.
func TestAcksAreRecounted(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 1)
		lead := c.leader()
		p := c.prepared(1)[0]
		cmd, err := catalog.AppendCommand(nil, catalog.PublishCommand{Publication: p})
		if err != nil {
			t.Fatal(err)
		}
		counted := 0
		waiting := &proposal{ctx: t.Context(), cmd: cmd, result: make(chan catalog.Result, 1), members: lead.core.servers(), checkAcks: func() error {
			counted++
			return lead.Proposer.acks.check(t.Context(), p, lead.Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest}))
		}}
		if batch, _ := lead.Proposer.queue.nextBatch(waiting); len(batch) != 1 || counted != 0 {
			t.Errorf("gather() = %v, counted %d times, and nothing has changed", batch, counted)
		}
		c.join(c.add(), true)
		if batch, _ := lead.Proposer.queue.nextBatch(waiting); len(batch) != 0 || counted != 1 {
			t.Errorf("gather() = %v, counted %d times: one of two voters is no majority", batch, counted)
		}
		if r := <-waiting.result; !errors.Is(r.Err, ErrTooFewAcks) {
			t.Errorf("its result is %v", r.Err)
		}
	})
}

// A publication right after a boot waits until the boot is registered.
func TestPublishBeforeRegistered(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		p := c.prepared(1)[0]
		i := c.follower()
		c.close(i)
		c.host(i).partition(true)
		n := c.open(i)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := n.Registration.Await(ctx); !errors.Is(err, artifact.ErrUnavailable) {
			t.Errorf("AwaitRegistered() of a node that nobody hears = %v", err)
		}
		p.Acks = c.leader().Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})
		done := make(chan error, 1)
		go func() { _, err := n.Publisher.ProposeManifest(t.Context(), p); done <- err }()
		c.host(i).partition(false)
		if err := <-done; err != nil {
			t.Errorf("ProposeManifest() = %v", err)
		}
		if err := n.Registration.Await(t.Context()); err != nil {
			t.Errorf("AwaitRegistered() = %v", err)
		}
	})
}
