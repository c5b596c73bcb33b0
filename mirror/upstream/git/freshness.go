package git

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// This file decides how new the refs must be for a request. The [refCache] provides them.

// freshness has the greatest ages of the cached data that a request accepts, when it arrives.
type freshness struct {
	place   time.Duration // of the module's location: go-import pages and missing repositories
	refs    time.Duration // of the branches and tags
	missing time.Duration // of the data behind a "not found"
}

// isNew reports whether a version has no record yet, so that its next content is permanent.
func (s *Source) isNew(ctx context.Context, mv module.Version) bool {
	stored := s.clones.config.Stored
	return s.public == nil && (stored == nil || stored(ctx, mv) == nil)
}

// forVersion returns the freshness for a version's files. A new tag may need newer refs than these;
// see [burst].
func (s *Source) forVersion(isNew bool) freshness {
	c := &s.clones.config
	if !isNew {
		return freshness{place: c.RefsTTL, refs: c.RefsTTL, missing: s.lag()}
	}

	age := min(artifact.SourceLag+artifact.MirrorLag, c.RefsTTL)
	return freshness{place: age, refs: age}
}

// packageDirLag is the age of the refs behind the "not found" for a package directory. It lets the
// parallel requests of one go command share a listing.
const packageDirLag = time.Second

// forList returns the freshness for a list or @latest.
func (s *Source) forList() freshness {
	c := &s.clones.config
	f := freshness{place: c.RefsTTL, refs: c.RefsTTL, missing: s.lag()}
	if s.public == nil {
		f.refs = min(c.ListTTL, c.RefsTTL)
	}
	return f
}

// forQuery returns the freshness for a query. A private revision is missing only if new refs lack it.
func (s *Source) forQuery(mv module.Version) freshness {
	f := freshness{place: s.lag(), refs: s.lag()}

	// No client queries a canonical version. The guard checks many in a row, also deleted ones.
	if s.public != nil || artifact.IsCanonical(mv) {
		f.missing = s.lag()
	}
	return f
}

func (s *Source) lag() time.Duration { return min(artifact.SourceLag, s.clones.config.RefsTTL) }
