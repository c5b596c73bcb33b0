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

func TestLostRepositoryIsNamedForADay(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")

	dir := t.TempDir()
	settings := func(c *Config) { c.Dir, c.RefsTTL, c.ListTTL = dir, time.Nanosecond, time.Nanosecond }
	wantLost := func(s *Source, when, want string) {
		t.Helper()
		_, _ = s.Versions(t.Context(), "github.com/acme/unknown")
		_, err := s.Versions(t.Context(), "github.com/acme/app")
		if got := strings.Join(s.clones.Lost(), " "); got != want {
			t.Errorf("%s: Lost() = %q after a listing with the error %v, want %q", when, got, err, want)
		}
	}
	rename := func(from, to string) {
		if err := os.Rename(filepath.Join(r.dir, from), filepath.Join(r.dir, to)); err != nil {
			t.Fatal(err)
		}
	}

	s := r.source(settings)
	wantLost(s, "with access", "")
	rename("acme/app", "acme/hidden")
	wantLost(s, "without access", "github.com/acme/app")

	files, _ := filepath.Glob(filepath.Join(s.clones.lostDir(), "*"))
	if err := os.Chtimes(files[0], time.Time{}, time.Now().Add(-lostFor)); err != nil {
		t.Fatal(err)
	}
	restarted := r.source(settings)
	wantLost(restarted, "a day later, after a restart", "")

	rename("acme/hidden", "acme/app")
	wantLost(restarted, "with access again", "")
	rename("acme/app", "acme/hidden")
	wantLost(restarted, "after a second loss", "github.com/acme/app")
	rename("acme/hidden", "acme/app")
	wantLost(restarted, "after its repair", "")
}

func TestRelistEndsTheLossOfReturnedRepositories(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	s := r.source(func(c *Config) { c.RefsTTL = time.Nanosecond })
	r.commit("acme/other", "a.go: package other")

	for _, name := range []string{"acme/back", "acme/gone"} {
		r.commit(name, "a.go: package app", "v1.0.0")
		if _, err := s.Versions(t.Context(), "github.com/"+name); err != nil {
			t.Fatal(err)
		}
		if err := os.RemoveAll(filepath.Join(r.dir, name)); err != nil {
			t.Fatal(err)
		}
		_, _ = s.Versions(t.Context(), "github.com/"+name)
	}
	lost := s.clones.Lost()
	r.commit("acme/back", "a.go: package app", "v1.0.0")

	s.Relist(t.Context(), lost)
	if got := strings.Join(s.clones.Lost(), " "); len(lost) != 2 || got != "github.com/acme/gone" {
		t.Errorf("of %q, %q is still lost, want only the deleted one", lost, got)
	}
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
		known.reportIfDenied(known.remote.noSuchRepository())
	}
	if log.Len() > 0 {
		t.Errorf("got the log %q, want none", &log)
	}
}
