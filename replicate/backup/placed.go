package backup

import (
	"context"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/mirror/store/upkeep"
	"modmirror/replicate/catalog"
)

// Placed determines which blobs a stopped node is required to have on its own disk.
type Placed struct {
	catalog   *catalog.Reader
	placement upkeep.Placement
}

// PlacedIn returns the Placed for a stopped node, given its catalog and its blob store.
func PlacedIn(ctx context.Context, c *catalog.Reader, s *store.Store) (Placed, error) {
	origin := upkeep.OriginOf(s)
	if origin == "" {
		return Placed{}, nil
	}

	p, err := c.BucketProgress(ctx, origin)
	return Placed{catalog: c, placement: upkeep.Placement{Elsewhere: p.Seq, Except: p.Missing}}, err
}

// MayLack reports whether artifact k of m may be absent from the node's disk. This is the case for
// a zip that is confirmed to be in the bucket, if the node ran with --cache-size.
func (p Placed) MayLack(ctx context.Context, m artifact.Manifest, k artifact.Kind) bool {
	if p.catalog == nil {
		return false
	}

	have, err := p.catalog.Manifest(ctx, m.Module) // m may come from a Raft entry that is not applied yet
	if err != nil || have.Ref(k) != m.Ref(k) {
		return false
	}

	seq, err := p.catalog.SeqOf(ctx, m.Module)
	return err == nil && !p.placement.Wants(seq, k)
}
