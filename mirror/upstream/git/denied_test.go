package git

import (
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestLostRepositoryIsLoggedOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	var log strings.Builder
	dir := t.TempDir()
	settings := func(c *Config) {
		c.Dir, c.RefsTTL, c.ListTTL = dir, time.Nanosecond, time.Nanosecond
		c.Log = slog.New(slog.NewTextHandler(&log, nil))
	}
	wantWarnings := func(s *Source, name string, want int) {
		t.Helper()
		_, err := s.Versions(t.Context(), "github.com/acme/"+name)
		if got := strings.Count(log.String(), "denies a repository"); got != want {
			t.Errorf("%d warnings after listing %s (%v), want %d:\n%s", got, name, err, want, &log)
		}
	}

	s := r.source(settings)
	wantWarnings(s, "app", 0)
	wantWarnings(s, "unknown", 0)

	if err := os.Rename(filepath.Join(r.dir, "acme/app"), filepath.Join(r.dir, "acme/hidden")); err != nil {
		t.Fatal(err)
	}
	wantWarnings(s, "app", 1)
	wantWarnings(s, "app", 1)

	restarted := r.source(settings)
	wantWarnings(restarted, "app", 2)
}

// Clients choose the public repositories, and the operator cannot restore the access to one.
func TestLostPublicRepositoryIsNotLogged(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	var log strings.Builder
	s := r.source(func(c *Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	if _, err := s.Versions(t.Context(), "github.com/acme/app"); err != nil {
		t.Fatal(err)
	}

	s.public = struct{ Network }{}
	for _, known := range s.clones.repos {
		known.logIfDenied(known.remote.noSuchRepository())
	}
	if log.Len() > 0 {
		t.Errorf("got the log %q, want none", &log)
	}
}
