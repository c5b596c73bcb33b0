package upkeep

import (
	"cmp"
	"context"
	"io/fs"
	"iter"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
)

// limited is a catalog and an upstream with the zips a, b, c and d, oldest first. Each has one byte, and two fit.
type limited struct {
	*Evictor
	zips     map[string]*artifact.StoredZip
	upstream map[string]error
	body     map[string]string // in place of the stored bytes
	asked    string
	source   string
	onFetch  func()
	noQuorum error
	commits  int // number of times that requests were committed
}

func newLimited(tb testing.TB) *limited {
	s := &limited{zips: map[string]*artifact.StoredZip{}, upstream: map[string]error{}, body: map[string]string{}, onFetch: func() {}}
	for i, name := range []string{"a", "b", "c", "d"} {
		s.zips[name] = &artifact.StoredZip{Module: module.Version{Path: name}, Ref: artifact.RefOf([]byte(name)), Used: time.Now().Add(time.Duration(i-10) * time.Hour)}
	}
	var err error
	s.Evictor, err = NewEvictor(EvictorConfig{MaxSize: 2, KeepRecent: time.Hour, Catalog: s, Upstream: s, Budget: time.Minute, Log: slog.New(slog.DiscardHandler),
		Settle: func(context.Context) error { return s.noQuorum }, IsOwner: func() bool { return true }, Private: new(private.List)})
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func (s *limited) Stored(context.Context) iter.Seq2[artifact.StoredZip, error] {
	return func(yield func(artifact.StoredZip, error) bool) {
		for _, z := range s.zips {
			if !yield(*z, nil) {
				return
			}
		}
	}
}

func (s *limited) Used(_ context.Context, m module.Version) (time.Time, bool, error) {
	if z := s.zips[m.Path]; z != nil {
		return z.Used, true, nil
	}
	return time.Time{}, false, nil
}

func (*limited) Now() time.Time { return time.Now().UTC() }

func (*limited) ActualTime(_ context.Context, used, _ time.Time) (time.Time, error) { return used, nil }

func (s *limited) Requested(_ context.Context, modules []module.Version) error {
	if s.noQuorum == nil {
		for _, m := range modules {
			s.zips[m.Path].Used = time.Now()
			s.commits++
		}
	}
	return s.noQuorum
}

func (s *limited) Drop(_ context.Context, z artifact.StoredZip) error {
	if now := s.zips[z.Module.Path]; now == nil || now.Used.After(z.Used) {
		return artifact.ErrStale
	}
	delete(s.zips, z.Module.Path)
	return nil
}

func (s *limited) Open(m module.Version) artifact.Revision {
	return artifact.RevisionFunc(func(_ context.Context, _ artifact.Kind, _ *artifact.Resume,
		accept artifact.AcceptFunc) error {
		s.asked += m.Path
		s.onFetch()
		if err := s.upstream[m.Path]; err != nil {
			return err
		}
		return accept(strings.NewReader(cmp.Or(s.body[m.Path], m.Path)), -1, s.source)
	})
}

type blocked struct{ error }

func (blocked) IsMalware() bool { return true }

func TestLimit(t *testing.T) {
	for _, tt := range []struct {
		name        string
		prepare     func(*limited)
		left, asked string // after two passes
	}{
		{"oldest first", func(*limited) {}, "cd", "ab"},
		{"all fit", func(s *limited) { s.config.MaxSize = 4 }, "abcd", ""},
		{"recent", func(s *limited) { s.config.MaxSize, s.zips["a"].Used = 0, time.Now().Add(-time.Hour) }, "a", "bcd"},
		{"gone upstream", func(s *limited) { s.config.MaxSize, s.upstream["a"] = 0, fs.ErrNotExist }, "a", "abcd"},
		{"blocked upstream", func(s *limited) {
			s.upstream["a"], s.upstream["b"] = blocked{artifact.ErrPolicy}, blocked{artifact.ErrPolicy}
		}, "ab", "abcd"},
		{"other bytes upstream", func(s *limited) { s.body["a"], s.body["b"] = "x", "bb" }, "ab", "abcd"},
		{"only in a local clone", func(s *limited) { s.source = "direct" }, "abcd", "abcd"},
		{"private record", func(s *limited) { s.zips["a"].Private = true }, "ad", "bc"},
		{"private entry", func(s *limited) { s.config.Private = private.Refused("a") }, "ad", "bc"},
		{"outage", func(s *limited) { s.upstream["a"], s.upstream["b"] = artifact.ErrUnavailable, artifact.ErrPolicy }, "abcd", "ab"},
		{"one download always fails", func(s *limited) { s.upstream["a"] = artifact.ErrUnavailable }, "ad", "abc"},
		{"no quorum", func(s *limited) { s.noQuorum = artifact.ErrNoQuorum }, "abcd", ""},
		{"another node's turn", func(s *limited) { s.config.IsOwner = func() bool { return false } }, "abcd", ""},
		{"requested during the pass", func(s *limited) { s.onFetch = func() { s.zips["a"].Used = time.Now() } }, "ad", "abc"},
		{"request not committed yet", func(s *limited) { s.Evictor.Requested(s.zips["a"].Module) }, "ad", "abc"},
		{"dropped by another node", func(s *limited) { s.onFetch = func() { delete(s.zips, "a") } }, "cd", "ab"},
	} {
		s := newLimited(t)
		tt.prepare(s)
		s.pass(t.Context())
		s.pass(t.Context())
		if left := strings.Join(slices.Sorted(maps.Keys(s.zips)), ""); left != tt.left || s.asked != tt.asked {
			t.Errorf("%s: %q are left and %q were downloaded, want %q and %q", tt.name, left, s.asked, tt.left, tt.asked)
		}
	}
}

// Hits allocate nothing, and stay recorded while there is no quorum. Any number of hits costs one
// commit.
func TestRequestsAreBatched(t *testing.T) {
	s := newLimited(t)
	hit := func() { s.Evictor.Requested(module.Version{Path: "a"}) }
	if n := testing.AllocsPerRun(1000, hit); n > 0 {
		t.Errorf("a hit allocates %v times", n)
	}
	s.noQuorum = artifact.ErrNoQuorum
	s.commitRequests(t.Context())
	s.noQuorum = nil
	for range 2 {
		if err := s.commitRequests(t.Context()); err != nil || s.commits != 1 {
			t.Errorf("%d commits, %v; want 1", s.commits, err)
		}
		hit()
	}
}

func BenchmarkRequested(b *testing.B) {
	l, m := newLimited(b).Evictor, module.Version{Path: "example.com/some/module", Version: "v1.2.3"}
	for b.Loop() {
		l.Requested(m)
	}
}
