package centre

import (
	"errors"
	"net/http"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/edge"
)

// To keep working while its centre is unreachable, an edge requests a briefing about each module in
// advance. A briefing states which of the module's versions the rules allow. It also contains the
// module's list and @latest, and the related paths that are not modules.

// brief returns a briefing for the edge that sent r: the information that the edge needs to serve a
// module while this mirror is unreachable. For a public module, all edges get the same briefing.
// The subpaths are the paths below the module that have an [artifact.Listing] in the catalog. An
// empty listing means "not a module", and the briefing passes that answer on.
func (s *Server) brief(r *http.Request, path string, subpaths []string,
	deadline time.Time) (b edge.Briefing, err error) {
	ctx := r.Context()
	audience, err := s.config.Mirror.Guard().MayRead(r, path)
	if err != nil || s.config.Resolver.IsUnlisted(path) {
		return b, mirror.IgnoreExpected(err)
	}

	if b.Survey, err = s.config.Mirror.Survey(r, path, deadline); err != nil {
		return b, err
	}

	// Omit the paths that this edge may not read. All edges share the briefing about a public
	// module, so it must not name any private path.
	b.Absent = slices.DeleteFunc(s.config.Resolver.AbsencesNear(ctx, path, subpaths), func(mv module.Version) bool {
		other, err := s.config.Mirror.Guard().MayRead(r, mv.Path)
		return err != nil || audience == guard.Public && other != guard.Public
	})
	return b, s.briefListing(r, path, &b)
}

// briefListing adds the module's version list and @latest to the briefing. It also records the
// newest listed version if its go.mod is stored, because that file declares the retractions.
func (s *Server) briefListing(r *http.Request, path string, b *edge.Briefing) error {
	var listed []string
	list, listErr := s.config.Mirror.CachedAnswer(r, artifact.OpList, path)
	if listErr == nil {
		b.List, listed = list.Body, list.Versions
	}

	latest, latestErr := s.config.Mirror.CachedAnswer(r, artifact.OpLatest, path)
	b.PackageCodes = modfacts.PlaceOf(latestErr).Codes()
	if latestErr == nil {
		b.Latest = latest.Body
	}
	if latestErr == nil && len(listed) == 0 && len(b.Retracted) > 0 {
		listed = []string{latest.Latest} // "go install" of a version without a tag reads this go.mod
	}

	if len(listed) > 0 {
		man, err := s.config.Resolver.Manifest(r.Context(), modquery.Retracting(path, listed))
		if err == nil && !man.Mod.IsZero() {
			b.Newest = man.Module.Version
		}
	}
	return errors.Join(mirror.IgnoreExpected(listErr), mirror.IgnoreExpected(b.Refuse(guard.Latest, latestErr)))
}
