package gate

import (
	"context"
	"fmt"
	"os"

	"modmirror/mirror/artifact"
)

// Open opens the manifest's blob of kind k. It fails if the blob is forged, that is, if it does not
// belong to the manifest's version; see forged.go.
func (g *Gate) Open(ctx context.Context, man artifact.Manifest, k artifact.Kind) (*os.File, error) {
	if err := g.forgeries.lookup(man, k); err != nil {
		return nil, err
	}

	f, err := g.config.Store.OpenContext(ctx, man.Ref(k))
	if err != nil || artifact.CheckOf(ctx, f, man, k) == nil {
		return f, err
	}

	// The check has failed. Find out whether the blob is forged or merely damaged.
	_ = f.Close() // closing a read-only file cannot lose data
	if err := artifact.NotAbsent(g.CheckGenuine(ctx, man, k)); err != nil {
		return nil, err
	}
	return nil, fmt.Errorf("%v changed between two reads: %w", man.Ref(k), artifact.ErrDamaged)
}
