package git

import (
	"context"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// places returns the repositories that may contain a module, in the order to try them. Cached
// go-import pages older than the given time are fetched again.
func (s *Source) places(ctx context.Context, modulePath string, since time.Time) ([]Place, error) {
	rule := s.rule
	if s.public != nil {
		rule.host, _, _ = strings.Cut(modulePath, "/")
	}
	if !rule.hasPages() {
		return rule.places(modulePath)
	}

	p, err := s.pages.place(ctx, modulePath, &s.login, since)
	return []Place{p}, err
}

// locate returns the first of a module's candidate repositories that exists. The caller must
// release it. Errors other than "not found" stop the search, because the next candidate could have
// different content for the same module path.
func (s *Source) locate(ctx context.Context, modulePath string, since time.Time) (*repo, Place, error) {
	places, err := s.places(ctx, modulePath, since)
	if err != nil {
		return nil, Place{}, err
	}

	for i, p := range places {
		r := s.clones.repo(s, p)
		_, _, listErr := r.refs.since(ctx, since.Add(-r.refs.slowness()))
		if listErr == nil {
			return r, p, nil
		}
		r.release()

		// Keep the first error, but prefer a failure to "not found".
		if err == nil || artifact.IsAbsent(err) && !artifact.IsAbsent(listErr) {
			err = listErr
		}

		// Another URL for the same repository root may be tried even after a failure.
		hasOtherSpelling := i+1 < len(places) && places[i+1].Root == p.Root
		if !artifact.IsAbsent(err) && !hasOtherSpelling {
			break
		}
	}
	return nil, Place{}, err
}

// Place returns the URL of a module's repository. If the module path maps to several possible
// repositories and none can be reached, it returns the first one's URL.
func (s *Source) Place(ctx context.Context, modulePath string) (string, error) {
	since := time.Now().Add(-s.clones.config.RefsTTL)
	places, err := s.places(ctx, modulePath, since)
	if err != nil {
		return "", err
	}

	if len(places) > 1 {
		if r, p, err := s.locate(ctx, modulePath, since); err == nil {
			r.release()
			return p.URL, nil
		}
	}
	return places[0].URL, nil
}

// Pushed invalidates a repository's cached go-import pages and refs, given its root module path.
func (s *Source) Pushed(root string) {
	root = names.Canonical(root)
	s.pages.forgetBelow(root)

	s.clones.mu.Lock()
	defer s.clones.mu.Unlock()
	for _, r := range s.clones.repos {
		if r.source == s && isWithin(root, names.Canonical(r.name)) {
			r.refs.notePush()
		}
	}
}

func isWithin(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }
