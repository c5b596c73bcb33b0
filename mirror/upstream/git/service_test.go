package git

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/mirror/upstream/git/gittest"
)

const (
	serviceRepos  = "git.example.test/open/"
	serviceOrigin = "https://git.example.test"
)

func respond503(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusServiceUnavailable) }

func neverRespond(_ http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body) // only then does the server notice that the client has left
	<-r.Context().Done()
}

// newServiceRig returns a source that has listed the given repositories, through their pages.
// The host then uses fault for the git requests whose path begins with a given prefix.
func newServiceRig(t *testing.T, prefix string, fault http.HandlerFunc,
	listed ...string) (_ *Source, failing *atomic.Bool) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes seconds")
	}
	t.Parallel()

	h, failing := gittest.New(t), new(atomic.Bool)
	backend, _ := h.Mux.Handler(httptest.NewRequest("GET", "/", nil))
	h.Mux.HandleFunc("/open/", func(w http.ResponseWriter, r *http.Request) {
		if failing.Load() && r.URL.RawQuery != "go-get=1" && strings.HasPrefix(r.URL.Path, prefix) {
			fault(w, r)
			return
		}
		backend.ServeHTTP(w, r)
	})

	rule, err := ParseRule("git.example.test", "")
	if err != nil {
		t.Fatal(err)
	}
	clones := newRig(t).source(func(c *Config) {
		c.Env, c.Transport, c.RetryFor = h.Env(), h.Transport(), retry.DefaultWindow
	}).clones
	s := clones.Source("pages", rule, nil, SSH{}).via(h.Transport())
	t.Cleanup(s.Close)

	for _, name := range []string{"a", "b", "c"} {
		h.Create("open/"+name, releases(1)...)
	}
	for _, name := range listed {
		if _, err := s.Versions(t.Context(), serviceRepos+name); err != nil {
			t.Fatal(err)
		}
		s.Pushed(serviceRepos + name)
	}
	failing.Store(true)
	return s, failing
}

func TestHostWithFailingGitServiceIsDown(t *testing.T) {
	s, failing := newServiceRig(t, "/", respond503, "a", "b", "c")
	poll.WaitFor(t, "the outage", func() bool {
		_, err := s.Versions(t.Context(), serviceRepos+"a")
		return err != nil && s.Health("", 0).State == retry.Down
	})

	before := time.Now()
	_, err := s.Versions(t.Context(), serviceRepos+"b")
	if f := retry.Of(err); f == nil || f.Since.IsZero() || f.Since.After(before) {
		t.Errorf("another repository fails with %#v, want the retry window that has already begun", f)
	}
	if got := s.Health("", 0); got.State != retry.Down || !errors.Is(got.Cause, ErrServiceDown) {
		t.Errorf("after a page has worked, the health is %+v, want the git service down", got)
	}

	failing.Store(false)
	poll.WaitFor(t, "the recovery", func() bool { return s.Health("", retry.ConfirmAfter).State == retry.Up })
}

func TestBrokenRepositoryLeavesHostUp(t *testing.T) {
	s, _ := newServiceRig(t, "/open/a", respond503, "a", "b", "c")
	for _, path := range []string{"a", "a/cmd", "a/cmd/x"} {
		if _, err := s.Versions(t.Context(), serviceRepos+path); retry.Of(err) == nil {
			t.Fatalf("Versions(%s) = %v, want a transient error", path, err)
		}
	}
	if s.service(serviceOrigin).failsForAll(t.Context()) {
		t.Error("the probe fails, want it to find a working repository")
	}
}

func TestHostWithHangingGitServiceIsDown(t *testing.T) {
	s, failing := newServiceRig(t, "/", neverRespond, "a", "b")
	s.service(serviceOrigin).maxSilence = 6 * time.Second

	_, err := s.Query(t.Context(), serviceRepos+"a", "main")
	if f := retry.Of(err); f == nil || f.Since.IsZero() || errors.Is(err, artifact.ErrMayHaveMoved) {
		t.Fatalf("Query = %v, want an outage that began with the listing", err)
	}
	poll.WaitFor(t, "the outage", func() bool { return s.Health("", retry.ConfirmAfter).State == retry.Silent })

	failing.Store(false)
	poll.WaitFor(t, "the recovery", func() bool { return s.Health("", retry.ConfirmAfter).State == retry.Up })
}

func TestHangingRepositoryLeavesHostUp(t *testing.T) {
	s, _ := newServiceRig(t, "/open/a", neverRespond, "a", "b")
	v := s.service(serviceOrigin)
	v.maxSilence = 6 * time.Second

	if _, err := s.Versions(t.Context(), serviceRepos+"a"); !errors.Is(err, errListingHangs) {
		t.Fatalf("Versions = %v, want %v", err, errListingHangs)
	}
	if v.failsForAll(t.Context()) {
		t.Error("the probe fails, want it to find a working repository")
	}
}

func TestFailureOfOnlyRepositoryIsReported(t *testing.T) {
	s, _ := newServiceRig(t, "/open/a", respond503, "a")
	poll.WaitFor(t, "the report", func() bool {
		_, err := s.Versions(t.Context(), serviceRepos+"a")
		return err != nil && s.OnlyRepositoryFails()
	})

	if _, err := s.Versions(t.Context(), serviceRepos+"b"); err != nil || s.OnlyRepositoryFails() {
		t.Errorf("Versions(b) = %v, want a list that ends the report", err)
	}
}

func TestUntriedRepositoryGetsAnAttempt(t *testing.T) {
	s, failing := newServiceRig(t, "/", func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Retry-After", "2")
		respond503(w, r)
	})
	poll.WaitFor(t, "the outage", func() bool {
		_, errA := s.Versions(t.Context(), serviceRepos+"a")
		_, errB := s.Versions(t.Context(), serviceRepos+"b")
		return errA != nil && errB != nil && s.Health("", 0).State == retry.Down
	})

	failing.Store(false)
	if _, err := s.Versions(t.Context(), serviceRepos+"c"); err != nil {
		t.Errorf("Versions(c) = %v, want its list", err)
	}
}

func TestListedCommitThatCannotBeFetchedIsAMove(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.commit("acme/app", "a.go: package app")
	s := r.source()
	s.onFetch(t, "", "exit 128")

	if _, err := s.Query(t.Context(), "github.com/acme/app", "HEAD"); !errors.Is(err, artifact.ErrMayHaveMoved) {
		t.Errorf("Query = %v, want ErrMayHaveMoved", err)
	}
}

func TestListingShowsThatBranchHasMoved(t *testing.T) {
	t.Parallel()
	const app = "github.com/acme/app"
	r := newRig(t)
	r.commit("acme/app", "a.go: package app", "v1.0.0")
	r.git("acme/app", "branch", "stable")
	s := r.source()

	moves := map[string]bool{"main": true, "stable": false}
	for branch := range moves {
		if _, err := s.Query(t.Context(), app, branch); err != nil {
			t.Fatal(err)
		}
	}
	r.commit("acme/app", "b.go: package app")
	s.Pushed(app)
	if _, err := s.Versions(t.Context(), app); err != nil {
		t.Fatal(err)
	}

	if err := os.RemoveAll(r.dir); err != nil {
		t.Fatal(err)
	}
	s.Pushed(app)
	for branch, want := range moves {
		if _, err := s.Query(t.Context(), app, branch); err == nil || errors.Is(err, artifact.ErrMayHaveMoved) != want {
			t.Errorf("Query(%s) = %v, want a failure with ErrMayHaveMoved = %v", branch, err, want)
		}
	}
}
