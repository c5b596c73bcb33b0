package git

import (
	"context"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// places returns the candidate repositories of a module, in order. It rereads go-import pages that
// were cached before since.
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

// locate returns the first candidate repository of a module that exists. The caller releases it. A
// failure ends the search, because the next repository could have other content for the path.
func (s *Source) locate(ctx context.Context, modulePath string, since time.Time) (*repo, Place, error) {
	places, err := s.places(ctx, modulePath, since)
	if err != nil {
		return nil, Place{}, err
	}

	for i, p := range places {
		r := s.clones.repo(s, p)
		_, _, listErr := r.refsSince(ctx, since)
		if listErr == nil {
			return r, p, nil
		}
		s.noteFailure(r, listErr)
		r.release()

		// Keep the first error, but prefer a failure to "not found".
		if err == nil || artifact.IsAbsent(err) && !artifact.IsAbsent(listErr) {
			err = listErr
		}

		hasOtherSpelling := i+1 < len(places) && places[i+1].Root == p.Root
		if !artifact.IsAbsent(err) && !hasOtherSpelling {
			break
		}
	}
	return nil, Place{}, err
}

// Place returns the URL of the repository of a module. If none answers, it is the first candidate.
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

// Pushed invalidates the cached pages and refs of the repository with the module path root.
func (s *Source) Pushed(root string) {
	root = names.Canonical(root)
	s.pages.forgetBelow(root)

	s.clones.mu.Lock()
	defer s.clones.mu.Unlock()
	for _, r := range s.clones.repos {
		if r.source == s && isWithin(root, names.Canonical(r.name)) {
			r.mu.Lock()
			r.pushed = time.Now()
			r.mu.Unlock()
		}
	}
}

func isWithin(path, dir string) bool { return strings.HasPrefix(path+"/", dir+"/") }
