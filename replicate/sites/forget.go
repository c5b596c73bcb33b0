package sites

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// otherBytes is the reason of the removal in ForgetZip. The guard does not see such a removal.
const otherBytes = "the centre has other bytes with the same checksum; the edge fetches them"

// ForgetZip takes the zip out of the manifest of a version, so that other bytes with the same sum
// can be stored. Only a removal does that for a private version too. If the node stops before the
// undo, its next commit of the rules makes up for it.
func (s *Site) ForgetZip(ctx context.Context, mv module.Version) error {
	select {
	case s.committing <- struct{}{}:
		defer func() { <-s.committing }()
	case <-ctx.Done():
		return context.Cause(ctx)
	}

	retention := s.config.Replica.Retention
	if err := retention.CheckRemoved(ctx, mv); err != nil {
		return err
	}

	r := artifact.Removal{Module: mv, Time: now(), By: byCentre, Reason: otherBytes}
	if _, err := retention.Remove(ctx, r); err != nil {
		return err
	}
	return retention.Undo(ctx, r)
}
