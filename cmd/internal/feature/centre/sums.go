package centre

import (
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/remote/edge"
)

// handleSums returns the go.sum hashes and the .info file of a version. The edge must be allowed to
// read the version's go.mod.
func (s *Server) handleSums(r request, mv module.Version) (edge.Sums, error) {
	if !artifact.IsCanonical(mv) {
		return edge.Sums{}, artifact.BadRequest("%.200q is not a module version", mv)
	}

	ctx := r.Context()

	// The info comes first, as it does for the go command. In an outage, only a request for the
	// info gets the stored "not found" for a package's directory. The info also tells the edge what
	// repository the version came from.
	info, infoErr := s.config.Mirror.Open(ctx, r.Request, mv, artifact.Info)
	if infoErr == nil {
		info.Close()
	}

	// That request has fetched the go.mod too, unless the rules refused it.
	failed := artifact.IsAbsent(infoErr) || artifact.IsFailure(infoErr)
	modRequest := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Mod, CachedOnly: failed}
	mod, err := s.config.Mirror.Get(ctx, r.Request, modRequest)
	if failed && artifact.IsAbsent(err) {
		err = infoErr
	}
	if err != nil {
		return edge.Sums{}, err
	}
	mod.Close()

	man := mod.Manifest
	if mod.Uncommitted || man.Record.IsZero() {
		return edge.Sums{}, fmt.Errorf("%s is not committed: %w", mv, artifact.ErrNoQuorum)
	}

	a := edge.Sums{Module: mv, Zip: man.ZipSum, Mod: man.ModSum}
	if !man.Info.IsZero() {
		a.Info, err = s.config.Replica.Catalog.Inline(ctx, man.Info.Digest)
	}
	return a, artifact.NotAbsent(err)
}
