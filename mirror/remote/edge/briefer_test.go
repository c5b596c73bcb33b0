package edge

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/guard"
)

// twoModules is a LocalMirror with the modules a.test/m and b.test/m.
type twoModules struct{ full atomic.Bool }

func (*twoModules) Modules(_ context.Context, prefix string) ([]string, error) {
	return slices.DeleteFunc([]string{"a.test/m", "b.test/m"}, func(p string) bool { return !strings.HasPrefix(p, prefix) }), nil
}

func (*twoModules) Grown(context.Context) ([]string, error)      { return nil, nil }
func (*twoModules) Rules() (uint64, int64)                       { return 0, 0 }
func (*twoModules) MayHaveFindings(context.Context, string) bool { return false }

func (m *twoModules) TakeBriefing(context.Context, string, Briefing) error {
	if m.full.Load() {
		return errors.New("the disk is full")
	}
	return nil
}

func TestBriefings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		centre, stored := newCentre(t), &twoModules{}
		s := startSite(t, centre, t.TempDir(), func(c *Config) { c.Site = stored })
		wantAsked := func(within time.Duration, want ...string) {
			t.Helper()
			pass(within)
			centre.change(func() {
				if got := slices.Sorted(slices.Values(centre.asked)); !slices.Equal(got, want) {
					t.Errorf("the edge has asked about %q, want %q", got, want)
				}
				centre.asked = nil
			})
		}
		touch := func(path string, found guard.Survey) {
			centre.change(func() {
				centre.touched, centre.modules = []string{path}, map[string]Briefing{"a.test/m": {Survey: found}}
			})
		}

		found := guard.Findings{Fixes: map[string]time.Time{"v1.1.0": {}}, Commits: map[string]string{"v1.0.0": "0123456789ab"}}
		wantAsked(10*time.Minute, "a.test/m", "b.test/m")
		for _, path := range []string{"a.test", "a.test/m", "a.test/m/cmd"} {
			touch(path, guard.Survey{Findings: found})
			wantAsked(10*time.Second, "a.test/m")
		}

		touch("a.test/m", guard.Survey{Partial: true})
		pass(10 * time.Second)
		if f := s.Findings("a.test/m"); f == nil || len(f.Fixes) > 0 {
			t.Errorf("after a partial survey, the findings are %v; want only the commit", f)
		}

		stored.full.Store(true)
		touch("c.test/m", guard.Survey{})
		pass(2 * time.Minute)
		if st := s.Status(); s.Findings("a.test/m") != nil || st.Current {
			t.Errorf("with a full disk: the findings are %v, and the status is %+v", s.Findings("a.test/m"), st)
		}

		stored.full.Store(false)
		pass(time.Minute)
		if st := s.Status(); !st.Current {
			t.Errorf("afterwards, the status is %+v", st)
		}

		centre.change(func() { centre.asked = nil })
		touch("a.test/m", guard.Survey{Findings: found, Expires: time.Now().Add(5 * time.Minute)})
		wantAsked(4*time.Minute, "a.test/m")
		touch("c.test/m", guard.Survey{Findings: found})
		wantAsked(4*time.Minute, "a.test/m")
	})
}
