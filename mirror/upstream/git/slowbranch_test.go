package git

import (
	"errors"
	"net/http"
	"testing"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/poll"
)

// The host counts as down, because the repositories a and b have failed. No probe knows of c.
func TestBranchGetsItsOwnResponseWhileOtherRepositoriesFail(t *testing.T) {
	s, failing := newServiceRig(t, "/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "2") // so that the query does not get through as a trial
		respond503(w, r)
	}, "a", "b")
	poll.WaitFor(t, "the outage", func() bool {
		_, errA := s.Versions(t.Context(), serviceRepos+"a")
		_, errB := s.Versions(t.Context(), serviceRepos+"b")
		return errA != nil && errB != nil && s.Health("", 0).State == retry.Down
	})

	_, err := s.Query(t.Context(), serviceRepos+"a", "main")
	if retry.Of(err) == nil || errors.Is(err, artifact.ErrMayHaveMoved) {
		t.Errorf("Query(a) = %v, want an outage", err)
	}

	failing.Store(false)
	if _, err := s.Query(t.Context(), serviceRepos+"c", "main"); err != nil {
		t.Errorf("Query(c) = %v, want its commit", err)
	}
}
