package sites

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// otherBytes is the reason of the removal in ForgetZip. The guard does not see such a removal.
const otherBytes = "the centre has other bytes with the same checksum; the edge fetches them"

// ForgetZip takes the zip out of the manifest of a version, so that other bytes with the same sum
// can be stored. It removes the version and undoes the removal, because a private zip cannot be
// dropped. If the node stops in between, its next commit of the rules undoes the removal.
func (s *Site) ForgetZip(ctx context.Context, mv module.Version) error {
	if !s.committing.Acquire(ctx) {
		return context.Cause(ctx)
	}
	defer s.committing.Release()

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
