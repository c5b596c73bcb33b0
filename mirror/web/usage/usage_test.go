package usage

import (
	"context"
	"iter"
	"log/slog"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
)

// testNode is a Monitor whose traffic and peers the test sets.
type testNode struct {
	*Monitor
	pending mirror.Counts
	others  []Peer
}

func openNode(t *testing.T, dir string) *testNode {
	n := new(testNode)
	n.Monitor = Open(Config{
		File:       filepath.Join(dir, "usage.json"),
		CheckSpace: func(int64) error { return nil },
		Log:        slog.New(slog.DiscardHandler),
		Take: func() (public, private mirror.Counts) {
			public, n.pending = n.pending, mirror.Counts{}
			return public, private
		},
		Free:      func() int64 { return 1 },
		Sources:   func(context.Context) []Source { return nil },
		BackedUp:  func() time.Time { return time.Time{} },
		Peers:     func() []Peer { return slices.Clone(n.others) },
		FindEdges: func(context.Context) {},
		Position:  func() int64 { return 0 },
		Stored: func(context.Context) iter.Seq2[artifact.Manifest, error] {
			return func(func(artifact.Manifest, error) bool) {}
		},
	})
	t.Cleanup(n.Close)
	return n
}

func (n *testNode) serve(hits int64) {
	n.pending.Requests[artifact.OutcomeHit] += hits
	n.sample()
}

func TestDowntimeIsAGapInTheSavedHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		n := openNode(t, dir)
		n.serve(7)
		n.Record(Backups{Drill: time.Now()})
		time.Sleep(2 * time.Minute)

		f := openNode(t, dir).Figures(t.Context(), Hour, AllModules)
		if s := f.Steps[57:]; s[0].Hits() != 7 || s[1].Known || !s[2].Known {
			t.Errorf("last steps = %+v, want 7 hits, a gap, and a known step", s)
		}
		if got := time.Since(f.Backups.Drill); got != 2*time.Minute {
			t.Errorf("age of the drill = %v, want 2m", got)
		}
	})
}

func TestFailingPeerIsMissingAndCostsLittleTime(t *testing.T) {
	hang := func(ctx context.Context, _ Cursor) (Report, error) { <-ctx.Done(); return Report{}, ctx.Err() }
	starting := func(context.Context, Cursor) (Report, error) { return Report{}, ErrStarting }

	for reason, test := range map[string]struct {
		peer Peer
		wait time.Duration
	}{
		"is unreachable":       {Peer{Ask: hang}, 0},
		"has not reported yet": {Peer{Ask: hang, Reachable: true}, patience},
		ErrStarting.Error():    {Peer{Ask: starting, Reachable: true}, 0},
	} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				n, began := openNode(t, t.TempDir()), time.Now()
				n.others = []Peer{test.peer}
				n.Figures(t.Context(), Hour, AllModules)
				f := n.Figures(t.Context(), Hour, AllModules)

				if got := time.Since(began); got != test.wait {
					t.Errorf("two views took %v, want %v", got, test.wait)
				}
				if !slices.Equal(f.Absent, []Absent{{Reason: reason}}) || !f.Steps[59].Partial {
					t.Errorf("absent = %v, partial = %v, want %q and true", f.Absent, f.Steps[59].Partial, reason)
				}
			})
		})
	}
}

func TestPeerSendsOnlyChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := openNode(t, t.TempDir()), openNode(t, t.TempDir())
		var last Report
		a.others = []Peer{{Reachable: true, Ask: func(ctx context.Context, have Cursor) (Report, error) {
			last = b.Report(ctx, have)
			return last, nil
		}}}

		for want := int64(1); want <= 10; want++ {
			b.serve(1)
			time.Sleep(time.Minute)
			if got := a.Figures(t.Context(), Hour, AllModules).Sum.Hits(); got != want {
				t.Fatalf("hits = %d, want %d", got, want)
			}
		}
		if got := len(last.History[Hour.Name]); got != 2 {
			t.Errorf("the last report has %d points, want 2", got)
		}
	})
}

func TestLargestHistoryFitsItsFile(t *testing.T) {
	const large = 1e17
	counts := mirror.Counts{Served: large, Fetched: large, InOutage: large, Retried: large}
	copy(counts.Requests[:], slices.Repeat([]int64{large}, 100))
	copy(counts.Latency[:], slices.Repeat([]int64{large}, 100))

	dir := t.TempDir()
	n := openNode(t, dir)
	for i := range 400 {
		n.own.History.Add(Point{Public: counts, Private: counts, Stored: &Stock{}, At: time.Unix(int64(i)*86400, 0)})
	}
	if err := n.save(); err != nil {
		t.Fatal(err)
	}

	loaded := openNode(t, dir).own.History // a file above maxFile would be refused
	for _, p := range Periods {
		if got := len(loaded[p.Name]); got != p.Steps || len(n.own.History[p.Name]) != p.Steps {
			t.Errorf("%s has %d points, want %d", p.Name, got, p.Steps)
		}
	}
}

func TestUnusableFileCountsAsAbsent(t *testing.T) {
	const rest = `,"history":{"1h":{"60":{}}}}`
	for name, text := range map[string]string{
		"empty":     "",
		"truncated": `{"format":1,"hist`,
		"null":      `{"format":1,"history":null}`,
		"newer":     `{"format":2` + rest,
		"too large": `{"format":1` + strings.Repeat(" ", maxFile) + rest,
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			if err := os.WriteFile(filepath.Join(dir, "usage.json"), []byte(text), 0o600); err != nil {
				t.Fatal(err)
			}

			n := openNode(t, dir)
			n.serve(1)
			if got := len(n.own.History[Hour.Name]); got != 1 {
				t.Errorf("got %d points, want only the new one", got)
			}
		})
	}
}

func TestDiskForecast(t *testing.T) {
	for name, test := range map[string]struct {
		ago  time.Duration
		free int64
		want Forecast
	}{
		"filling":   {48 * time.Hour, 120, Forecast{true, 10}},
		"emptying":  {48 * time.Hour, 90, Forecast{true, math.Inf(1)}},
		"too young": {10 * time.Minute, 120, Forecast{}},
	} {
		h, now := History{}, time.Now()
		h.Add(Point{At: now.Add(-test.ago), Free: test.free})
		h.Add(Point{At: now, Free: 100})

		got := h.forecast(now)
		if got.Known != test.want.Known || math.Round(got.Days) != test.want.Days {
			t.Errorf("%s: forecast = %v, want %v", name, got, test.want)
		}
	}
}
