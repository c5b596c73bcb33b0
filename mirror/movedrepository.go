package mirror

import (
	"context"
	"errors"
	"path"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// mayReadParent checks the client's permission for a path that leads to another repository, and is only
// a package there. Its list would show that it was a module, and only the parent's @latest names the
// repository. If there is no parent module, mayReadParent returns notFound.
func (m *Mirror) mayReadParent(ctx context.Context, rd *reader, req artifact.Request, notFound error) error {
	for parent := path.Dir(req.Module.Path); m.config.Private.IsFromGit(parent); parent = path.Dir(parent) {
		a, _, err := m.resolver.Latest(ctx, parent, req.CachedOnly)
		if artifact.IsAbsent(err) {
			continue
		}
		if err != nil {
			return err
		}

		_, needsLogin, err := m.guard.MayReadAnswer(rd.request, req.Module.Path, a.Body)
		m.noteAccess(rd, needsLogin, err)
		return err
	}
	return notFound
}

// versionsBeforeMove returns the list or @latest for a client that may not read the repository to
// which a module's path leads now. The client keeps the versions that were stored before the move,
// and "go install" needs a list even for an exact version. In all other cases, it returns aliasErr.
func (m *Mirror) versionsBeforeMove(ctx context.Context, rd *reader, req artifact.Request,
	aliasErr error) (*resolve.Answer, error) {
	isDenied := errors.As(aliasErr, new(*guard.AccessError)) && !errors.Is(aliasErr, artifact.ErrUnavailable)
	if !isDenied || req.Op == artifact.OpQuery {
		return nil, aliasErr
	}

	path := req.Module.Path
	stored, _ := m.resolver.Index.Versions(ctx, path) // after an error, the denial stands
	var readable, allowed []string
	for _, version := range stored {
		v, err := m.guard.Version(ctx, m.guard.ClientOf(rd.request), module.Version{Path: path, Version: version})
		if err != nil {
			continue
		}

		readable = append(readable, version)
		if v.Check(ctx, artifact.Info) == nil {
			allowed = append(allowed, version)
		}
	}
	if len(allowed) == 0 {
		return nil, aliasErr
	}

	// The retractions of a refused version still count.
	allowed = m.resolver.UnretractedBy(ctx, modquery.Newest(path, readable), allowed)
	if req.Op == artifact.OpLatest {
		return m.resolver.InfoOf(ctx, m.resolver.LatestOf(ctx, path, allowed)), nil
	}
	allowed = slices.DeleteFunc(allowed, module.IsPseudoVersion)
	artifact.SortVersions(allowed)
	return resolve.NewAnswer(artifact.FormatList(slices.Compact(allowed))), nil
}
