package git

import (
	"maps"
	"testing"
)

// The output of a failed ls-remote must not affect the next attempt.
func TestListRefsDiscardsFailedAttempt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	s := r.source()
	if _, err := s.Versions(t.Context(), "github.com/acme/app"); err != nil {
		t.Fatal(err)
	}

	repo := s.only().remote
	list := func() *refsWriter {
		out, err := repo.listRefsWithRetry(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(out.done)
		return out
	}
	want := list()

	// The target of an earlier redirect fails in the middle of its second line.
	repo.currentURL = repo.url + "-moved"
	s.clones.program = wrapGit(t, `case "$*" in *-moved) printf '%040d\trefs/tags/v9.0.0\nabc' 1; exit 1;; esac`)
	if got := list(); !maps.Equal(got.commits, want.commits) || got.n != want.n {
		t.Errorf("got %v in %d bytes, want %v in %d bytes", got.commits, got.n, want.commits, want.n)
	}
}
