package stored

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
)

const (
	dateWait      = 500 * time.Millisecond // how long a page waits for release times
	dateRetry     = 10 * time.Minute       // pause before the next fetch if the source has failed
	dateRetrySoon = 5 * time.Second        // pause before the next fetch if the page has stopped waiting
	dateFetches   = 8                      // concurrent fetches for one page
)

// AddDates fetches the release times that verified versions lack, and waits briefly for them. Many
// go commands ask only for the go.mod and the zip, which have no time.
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
		fetches.Go(func() error {
			if _, asked := s.dated.Get(v.Module); asked || ctx.Err() != nil {
				return nil
			}

			s.dated.Put(v.Module, true, 256, dateRetrySoon)
			err := s.config.Node.FetchInfo(ctx, v.Module)
			if err != nil && ctx.Err() == nil {
				s.dated.Put(v.Module, true, 256, dateRetry)
			}
			return err
		})
	}
	_ = fetches.Wait() // after an error, the page shows when the version was stored

	for _, v := range undated {
		if status, err := s.Status(r, v.Module); err == nil {
			v.Status = status
		}
	}
}

// StoredAt returns when the mirror last stored a file of v, or the zero time.
func (s *Modules) StoredAt(r *http.Request, v *Version) time.Time {
	if !v.IsStored() {
		return time.Time{}
	}
	return s.config.Node.StoredAt(r.Context(), v.Module)
}

// Repository returns the URL of the repository of v, or nil if neither its info nor its path tells.
func (s *Modules) Repository(r *http.Request, v *Version) *url.URL {
	var info struct{ Origin struct{ URL string } }
	if !v.Info.IsZero() && v.Refusal == nil {
		if c, err := s.Open(r, v.Module, artifact.Info); err == nil {
			_ = json.NewDecoder(c).Decode(&info) // the origin is optional
			c.Close()
		}
	}
	if u, err := url.Parse(info.Origin.URL); err == nil && u.Host != "" && len(info.Origin.URL) <= maxSpelled {
		return &url.URL{Scheme: u.Scheme, Host: u.Host, Path: strings.TrimSuffix(u.Path, ".git")} // no credentials
	}

	parts := strings.Split(v.Module.Path, "/")
	switch host := parts[0]; {
	case len(parts) < 3:
	case host == "github.com", host == "bitbucket.org", host == "codeberg.org", host == "gitlab.com" && len(parts) == 3:
		return &url.URL{Scheme: "https", Host: host, Path: "/" + parts[1] + "/" + parts[2]}
	case host == "golang.org" && parts[1] == "x":
		return &url.URL{Scheme: "https", Host: "go.googlesource.com", Path: "/" + parts[2]}
	}
	return nil
}
