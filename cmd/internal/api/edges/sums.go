package edges

import (
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/edge"
)

// handleSums returns the go.sum hashes and the .info file of a version. The edge must be allowed to
// read the version's go.mod.
func (s *Server) handleSums(r request) (any, error) {
	var mv module.Version
	if err := r.decode(&mv); err != nil {
		return nil, err
	}
	if !artifact.IsCanonical(mv) {
		return nil, artifact.BadRequest("%.200q is not a module version", mv)
	}

	ctx := r.Context()
	mod, err := s.config.Mirror.Open(ctx, r.Request, mv, artifact.Mod)
	if err != nil {
		return nil, err
	}
	mod.Close()

	man := mod.Manifest
	if mod.Uncommitted || man.Record.IsZero() {
		return nil, fmt.Errorf("%s is not committed: %w", mv, artifact.ErrNoQuorum)
	}
	if man.Info.IsZero() {
		// Try to fetch the info, which tells the edge what repository the version came from.
		if info, err := s.config.Mirror.Open(ctx, r.Request, mv, artifact.Info); err == nil {
			info.Close()
			man.Info = info.Manifest.Info
		}
	}

	a := edge.Sums{Module: mv, Zip: man.ZipSum, Mod: man.ModSum}
	if !man.Info.IsZero() {
		a.Info, err = s.config.Replica.Catalog.Inline(ctx, man.Info.Digest)
	}
	return a, artifact.NotAbsent(err)
}
