package records

import (
	"context"
	"io/fs"
	"iter"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
)

var version = module.Version{Path: "corp.example.com/sdk", Version: "v1.1.0"}

// site stores one private and one public version. It is also their primary.
type site struct {
	t       *testing.T
	dir     string
	checker *Checker
	stop    func()

	mu       sync.Mutex // guards the fields below
	primary  primaryState
	requests int
}

type primaryState struct {
	cluster, zip, mod string
	err               error
	removed           bool
	behind            bool // the site's node has not caught up with its own cluster
	alternates        bool // each response has another cluster id
}

var original = primaryState{cluster: "first", zip: "h1:zip", mod: "h1:mod"}

func (s *site) state() primaryState {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.primary
}

func (s *site) Cluster(context.Context) string {
	if s.state().alternates {
		return time.Now().String()
	}
	return s.state().cluster
}

func (s *site) Provides(string) bool { return true }

func (s *site) Sums(context.Context, module.Version) (zip, mod string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.requests++
	return s.primary.zip, s.primary.mod, s.primary.err
}

func (s *site) Manifest(_ context.Context, mv module.Version) (artifact.Manifest, error) {
	record := artifact.NewOwnRecord(mv, original.zip, original.mod)
	return artifact.Manifest{Module: mv, Record: record, ZipSum: original.zip, ModSum: original.mod}, nil
}

func (s *site) Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error] {
	public := artifact.Manifest{Module: module.Version{Path: "example.com/lib", Version: "v1.0.0"}}
	return func(yield func(artifact.Manifest, error) bool) {
		_ = yield(public, nil) && !s.state().behind && yield(s.Manifest(ctx, version))
	}
}

func (s *site) start() {
	s.checker = New(Config{
		Primary:    s,
		Catalog:    s,
		IsCaughtUp: func() bool { return !s.state().behind },
		IsWithheld: func(context.Context, module.Version) bool { return s.state().removed },
		Dir:        s.dir,
		Every:      pausePerVersion / 10,
		Log:        slog.New(slog.DiscardHandler),
	})

	ctx, cancel := context.WithCancel(s.t.Context())
	var running sync.WaitGroup
	running.Go(func() { s.checker.Run(ctx) })
	s.stop = func() { cancel(); running.Wait() }
}

// set changes the primary, and lets the longest pause pass in simulated time.
func (s *site) set(p primaryState) {
	s.mu.Lock()
	s.primary = p
	s.mu.Unlock()

	time.Sleep(maxBackoff + time.Second)
	synctest.Wait()
}

// want checks whether the version is refused, and a part of the only problem, or that there is none.
func (s *site) want(refused bool, text string) {
	s.t.Helper()
	if _, got := s.checker.Of(version.Path)[version.Version]; got != refused {
		s.t.Errorf("refused = %v, want %v", got, refused)
	}

	var l problem.List
	s.checker.Problems(&l)
	got := strings.Join(l.Lines(), "\n")
	if len(l) > 1 || !strings.Contains(got, text) || text == "" && got != "" {
		s.t.Errorf("got the problems %q, want %q", got, text)
	}
}

func TestChecker(t *testing.T) {
	const served, refused = false, true
	lostIt := primaryState{cluster: "second", err: fs.ErrNotExist}
	changed := primaryState{cluster: "second", zip: "h1:other", mod: original.mod}

	for name, test := range map[string]func(*testing.T, *site){
		"each cluster id costs one request for each private version": func(t *testing.T, s *site) {
			s.stop()
			s.start()
			s.set(original)
			s.set(primaryState{cluster: "second", zip: original.zip, mod: original.mod})
			s.want(served, "")
			if s.requests != 2 {
				t.Errorf("got %d requests, want 2", s.requests)
			}
		},
		"a node that was down compares the versions that it has missed": func(_ *testing.T, s *site) {
			behind := changed
			behind.behind = true
			s.set(behind)
			s.set(changed)
			s.want(refused, "other content")
		},
		"alternating clusters cause no flood of requests": func(t *testing.T, s *site) {
			s.set(primaryState{alternates: true, zip: original.zip, mod: original.mod})
			s.set(changed)
			s.want(refused, "other content")

			s.stop()
			if limit := 2*int((maxBackoff+time.Second)/pausePerVersion) + 3; s.requests > limit {
				t.Errorf("got %d requests, want at most %d", s.requests, limit)
			}
		},
		"a lost version is requested ever less often": func(t *testing.T, s *site) {
			for range 10 {
				s.set(lostIt)
			}
			s.stop()
			if s.requests < 10 || s.requests > 20 {
				t.Errorf("got %d requests in ten minutes, want 10 to 20", s.requests)
			}
		},
		"a lost version returns with the same content": func(_ *testing.T, s *site) {
			s.set(lostIt)
			s.want(served, "has lost 1 private version of this node; see "+Name)
			s.set(primaryState{cluster: "second", zip: original.zip, mod: original.mod})
			s.want(served, "")
		},
		"a lost version returns with other content": func(t *testing.T, s *site) {
			s.set(lostIt)
			epoch := s.checker.Epoch()
			s.set(changed)
			s.want(refused, "has other content for 1 private version")
			if s.checker.Epoch() == epoch {
				t.Error("the epoch is unchanged, so cached responses stay valid")
			}
		},
		"a refusal outlasts failures and a restart": func(_ *testing.T, s *site) {
			s.set(changed)
			s.set(primaryState{cluster: "third", err: artifact.ErrUnavailable})
			s.want(refused, "other content")

			s.set(primaryState{})
			s.stop()
			s.start()
			s.set(primaryState{})
			s.want(refused, "other content")
		},
		"a restore of the first content ends a refusal": func(_ *testing.T, s *site) {
			s.set(changed)
			s.set(primaryState{cluster: "third", zip: original.zip, mod: original.mod})
			s.want(served, "")
		},
		"a failed comparison is reported and repeated": func(_ *testing.T, s *site) {
			s.set(primaryState{cluster: "second", err: artifact.ErrUnavailable})
			s.want(served, "has not confirmed")
			s.set(changed)
			s.want(refused, "other content")
		},
		"a removed version is compared once it is served again": func(_ *testing.T, s *site) {
			removed := changed
			removed.removed = true
			s.set(removed)
			s.want(served, "")
			s.set(changed)
			s.want(refused, "other content")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &site{t: t, dir: t.TempDir()}
				s.start()
				defer func() { s.stop() }()
				s.set(original)
				test(t, s)
			})
		})
	}
}
