package website

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/stored"
	"modmirror/replicate/catalog"
)

// libraryBytes is the size of the cache for the data that pages compute from zips.
const libraryBytes = 64 << 20

// storedModules returns the view of the stored modules that the web pages use.
func storedModules(c *Config) *stored.Modules {
	s := &storedNode{config: c}
	return stored.New(stored.Config{
		Viewer:     c.Mirror.Viewer(),
		Library:    browse.NewLibrary(libraryBytes),
		Node:       s,
		Advisories: s.advisoriesOf,
		Admin:      s.adminName,
		Audit:      s.auditView,
	})
}

// storedNode answers the web pages' queries about stored modules. It implements [stored.Node].
type storedNode struct {
	config  *Config
	removed atomic.Pointer[removedVersions]
}

// removedVersions caches the set of removed versions. It is valid as long as the replica's
// Retention.Epoch still returns epoch.
type removedVersions struct {
	epoch uint64
	set   map[module.Version]bool
}

func (s *storedNode) Paths(ctx context.Context, prefix string, limit int) ([]string, error) {
	const firstPage = ""
	return s.config.Replica.Catalog.Modules(ctx, prefix, firstPage, limit)
}

func (s *storedNode) AllVersions(ctx context.Context, path string) ([]string, error) {
	return s.config.Replica.Catalog.Versions(ctx, path)
}

func (s *storedNode) Removed(ctx context.Context) map[module.Version]bool {
	epoch := s.config.Replica.Retention.Epoch()
	if last := s.removed.Load(); last != nil && last.epoch == epoch {
		return last.set
	}

	set := map[module.Version]bool{}
	removals, err := s.config.Replica.Retention.Removals(ctx)
	for _, r := range removals {
		if _, err := s.config.Replica.Catalog.SeqOf(ctx, r.Module); !artifact.IsAbsent(err) {
			set[r.Module] = true
		}
	}

	// After an error the set may be incomplete. Do not cache it, so that only the web page being
	// rendered is affected. Catalog damage is reported elsewhere.
	if err == nil && ctx.Err() == nil {
		s.removed.Store(&removedVersions{epoch, set})
	}
	return set
}

func (s *storedNode) StoredAt(ctx context.Context, mv module.Version) time.Time {
	seq, err := s.config.Replica.Catalog.SeqOf(ctx, mv)
	if err != nil {
		return time.Time{}
	}

	at, err := s.config.Replica.Catalog.TimeAt(ctx, seq)
	if err != nil || at.Before(firstCommitTime) { // old changes have no recorded time
		return time.Time{}
	}
	return at
}

func (s *storedNode) Provenance(ctx context.Context, mv module.Version) artifact.Provenance {
	p, _ := s.config.Replica.Catalog.Provenance(ctx, mv) // catalog damage is reported elsewhere
	return p
}

func (s *storedNode) FetchInfo(ctx context.Context, mv module.Version) error {
	req := artifact.Request{Op: artifact.OpArtifact, Module: mv, Kind: artifact.Info}
	return s.config.Fetcher.Ensure(ctx, req)
}

func (s *storedNode) Query(r *http.Request, mv module.Version) (string, error) {
	c, err := s.config.Mirror.Get(r.Context(), r, artifact.Request{Op: artifact.OpQuery, Module: mv})
	if err != nil {
		return "", err
	}
	defer c.Close()

	body, err := io.ReadAll(c)
	info, parseErr := artifact.ParseInfo(body)
	return info.Version, cmp.Or(err, parseErr)
}

func (s *storedNode) advisoriesOf(r *http.Request, mv module.Version) (list []stored.Advisory) {
	feeds := s.config.Feeds
	for _, a := range feeds.MatchAll(feeds.RightsOf(s.config.Guard, r), mv.Path, mv.Version) {
		list = append(list, stored.Advisory{Advisory: *a, Fixed: feeds.FixedIn(a.ID, mv.Path, mv.Version)})
	}
	return list
}

// adminName returns the caller's name if the caller is an admin, and "" otherwise.
func (s *storedNode) adminName(r *http.Request) string {
	if reader, err := s.config.Access.Reader(r); err == nil && reader.Admin {
		return reader.Name
	}
	return ""
}

func (s *storedNode) auditView(ctx context.Context, actor, action, reason string) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	return s.config.Replica.Proposer.Audit(ctx, catalog.Audit{
		Actor:  actor,
		Action: action,
		Reason: reason,
	})
}
