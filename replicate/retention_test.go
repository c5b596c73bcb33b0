package replicate

import (
	"errors"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

// Nodes erase a dropped zip, so their earlier acks for it do not count.
func TestAcksFromBeforeADrop(t *testing.T) {
	simulate(t, func(t *testing.T) {
		c := newCluster(t, 3)
		p, ctx := c.prepared(1)[0], t.Context()
		p.Acks = nil
		for _, n := range c.nodes {
			p.Acks = append(p.Acks, n.Proposer.acks.withOwnAcks(artifact.Publication{Manifest: p.Manifest})...)
		}
		n := c.leader()
		if _, err := n.Proposer.propose(ctx, catalog.LevelCommand{Level: catalog.NewestLevel, By: n.ID()}); err != nil {
			t.Fatal(err)
		}
		if _, err := n.Publisher.ProposeManifest(ctx, p); err != nil {
			t.Fatal(err)
		}
		room := n.Retention
		for z, err := range room.Stored(ctx) {
			if err := errors.Join(err, room.Drop(ctx, z)); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := n.Publisher.ProposeManifest(ctx, p); !errors.Is(err, ErrTooFewAcks) {
			t.Fatalf("with the old acks: %v, want ErrTooFewAcks", err)
		}
		drop, err := room.Reclaim(ctx, p.Manifest.Module)
		if err != nil {
			t.Fatal(err)
		}
		for i := range p.Acks {
			p.Acks[i].Drop = drop
		}
		if man, err := n.Publisher.ProposeManifest(ctx, p); err != nil || man.Zip != p.Manifest.Zip {
			t.Errorf("with new acks: %v, %v", man.Zip, err)
		}
	})
}
