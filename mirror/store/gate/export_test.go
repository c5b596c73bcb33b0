package gate

import (
	"context"

	"modmirror/mirror/artifact"
)

// Import imports a single version by calling [Gate.Stage] and then [Gate.PublishStaged].
func (g *Gate) Import(ctx context.Context, current artifact.Manifest, o Offer) error {
	s, err := g.Stage(ctx, current, o)
	if err != nil {
		return err
	}
	defer s.Release()

	g.PublishStaged(ctx, []*Staged{s})
	return s.Err
}
