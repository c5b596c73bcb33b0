package stored

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
)

const (
	dateWait      = 500 * time.Millisecond // how long a page waits for release times
	dateRetry     = 10 * time.Minute       // retry delay after an upstream error
	dateRetrySoon = 5 * time.Second        // retry delay after a fetch that took longer than dateWait
	dateFetches   = 8                      // concurrent fetches for one page
)

// AddDates fetches the missing release times of verified versions, and waits briefly for them. The
// time is in the .info file, which is often not stored because many go commands request only the
// go.mod and the zip.
func (s *Modules) AddDates(r *http.Request, versions ...*Version) {
	ctx, cancel := context.WithTimeout(r.Context(), dateWait)
	defer cancel()

	var undated []*Version
	var fetches errgroup.Group
	fetches.SetLimit(dateFetches)
	for _, v := range versions {
		if !v.Released.IsZero() || !v.Info.IsZero() || v.State() != Verified {
			continue
		}

		undated = append(undated, v)
		fetches.Go(func() error { return s.fetchInfo(ctx, v.Module) })
	}
	_ = fetches.Wait() // on error, the page falls back to the time when the version was stored

	for _, v := range undated {
		if status, err := s.Status(r, v.Module); err == nil {
			v.Status = status
		}
	}
}

// fetchInfo fetches the .info file of a version, unless that has been tried recently.
func (s *Modules) fetchInfo(ctx context.Context, mv module.Version) error {
	if _, tried := s.infoAttempts.Get(mv); tried || ctx.Err() != nil {
		return nil
	}

	const entryBytes = 256
	s.infoAttempts.Put(mv, struct{}{}, entryBytes, dateRetrySoon)
	err := s.config.Node.FetchInfo(ctx, mv)
	if err != nil && ctx.Err() == nil {
		s.infoAttempts.Put(mv, struct{}{}, entryBytes, dateRetry)
	}
	return err
}

// StoredAt returns when the mirror last stored a file of v, or the zero time.
func (s *Modules) StoredAt(r *http.Request, v *Version) time.Time {
	if !v.IsStored() {
		return time.Time{}
	}
	return s.config.Node.StoredAt(r.Context(), v.Module)
}

// Provenance returns who uploaded v. It is zero for a version from another source.
func (s *Modules) Provenance(r *http.Request, v *Version) artifact.Provenance {
	if !v.Record.IsOwn() {
		return artifact.Provenance{}
	}
	return s.config.Node.Provenance(r.Context(), v.Module)
}

const maxOriginURL = 300 // a longer repository URL in an .info file is ignored

// Repository returns the URL of v's repository, taken from its .info file or guessed from its
// module path. It returns nil if neither works.
func (s *Modules) Repository(r *http.Request, v *Version) *url.URL {
	var info struct{ Origin struct{ URL string } }
	if !v.Info.IsZero() && v.Refusal == nil {
		if c, err := s.Open(r, v.Module, artifact.Info); err == nil {
			_ = json.NewDecoder(c).Decode(&info) // the origin is optional
			c.Close()
		}
	}
	if u, err := url.Parse(info.Origin.URL); err == nil && u.Host != "" && len(info.Origin.URL) <= maxOriginURL {
		// Rebuild the URL from its parts, to drop any credentials.
		return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimSuffix(u.Path, ".git")}
	}

	return guessRepository(v.Module.Path)
}

// guessRepository derives a repository URL from a module path on a well-known host, or returns nil.
func guessRepository(modulePath string) *url.URL {
	parts := strings.Split(modulePath, "/")
	if len(parts) < 3 {
		return nil
	}

	host := parts[0]
	// GitLab groups can be nested, so in a longer path it is unclear where the repository name
	// ends.
	isGitLabProject := host == "gitlab.com" && len(parts) == 3
	switch {
	case host == "github.com", host == "bitbucket.org", host == "codeberg.org", isGitLabProject:
		return &url.URL{Scheme: "https", Host: host, Path: "/" + parts[1] + "/" + parts[2]}
	case host == "golang.org" && parts[1] == "x":
		return &url.URL{Scheme: "https", Host: "go.googlesource.com", Path: "/" + parts[2]}
	}
	return nil
}
