//go:build slow

// Package incidents crosses each action of containment, such as a revocation, with each later event,
// such as a restore, on real binaries. testdata/incidents.txt records whether the action is still in
// force afterwards.
//
// Each event gets a mirror of its own, at which the operator takes all the actions.
package incidents

import (
	"cmp"
	"flag"
	"os"
	"regexp"
	"slices"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

const tableFile = "testdata/incidents.txt"

var (
	onlyFlag   = flag.String("incidents.only", "", "play only the events whose names match this regular expression")
	binaryFlag = flag.String("incidents.binary", "", "play with this binary in place of the working tree")
	lastFlag   = flag.String("incidents.last", "", "take this binary as the last release, and do not build that")
	writeFlag  = flag.Bool("incidents.write", false, "write the results to "+tableFile)

	parallelFlag = flag.Int("incidents.parallel", 6, "work on this many events at a time, besides those that wait")
)

// The events run only separate binaries, so the test binary needs no program.
func TestMain(m *testing.M) { harness.Main(m, nil) }

func TestContainmentStaysInForce(t *testing.T) {
	only, err := regexp.Compile(*onlyFlag)
	if err != nil {
		t.Fatal(err)
	}
	recorded, err := parseTable(harness.ReadFile(t, tableFile))
	if err != nil {
		t.Fatalf("%s: %v", tableFile, err)
	}

	// No compiler runs beside the mirrors.
	var bins binaries
	var selected []int
	for i, e := range events {
		if only.MatchString(e.name) {
			selected = append(selected, i)
			bins.provide(t, e)
		}
	}
	if len(selected) == 0 {
		t.Fatalf("no event matches %q", only)
	}

	// The events that wait for a minute come first, so that the others can use that time.
	slices.SortStableFunc(selected, func(a, b int) int { return events[b].slowness() - events[a].slowness() })
	busy := make(turns, *parallelFlag)
	var wg sync.WaitGroup
	played := make([]row, len(events))
	for _, i := range selected {
		e := events[i]
		busy.take()
		wg.Go(func() {
			defer busy.release()
			t.Run(e.name, func(t *testing.T) { played[i] = newWorld(t, e, bins, busy).play(recorded[e.name]) })
		})
	}
	wg.Wait()

	for i, r := range played {
		if r != nil {
			recorded[events[i].name] = r
		}
	}
	if *writeFlag {
		if err := os.WriteFile(tableFile, []byte(recorded.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	if recorded.String() != harness.ReadFile(t, tableFile) {
		t.Errorf("%s has changed; if no cell is worse, run make incidents WRITE=1", tableFile)
	}
}

// turns limits the events that work at the same time. If all did, their clusters would lose their leaders.
type turns chan struct{}

func (t turns) take()    { t <- struct{}{} }
func (t turns) release() { <-t }

// sleep lets another event work meanwhile.
func (t turns) sleep(d time.Duration) {
	t.release()
	time.Sleep(d)
	t.take()
}

// binaries has the paths of the programs that play the events.
type binaries struct{ current, last string }

// provide builds the programs that an event needs, unless a flag names them.
func (b *binaries) provide(t *testing.T, e event) {
	b.current = cmp.Or(b.current, *binaryFlag)
	if b.current == "" {
		site := harness.NewSite(t)
		site.UsePlainBinary()
		b.current = site.Bin
	}

	b.last = cmp.Or(b.last, *lastFlag)
	if b.last == "" && e.beginsWithLastRelease {
		b.last = harness.LastRelease.Build(t)
	}
}

// play returns the row of an event. It fails the test for each cell that is lost, or not as recorded.
func (w *world) play(recorded row) row {
	t := w.T
	if *writeFlag {
		recorded = nil
	}
	w.event.play(w)
	t.Logf("the operator has read:\n%s", &w.told)

	played := row{}
	for name, c := range w.judge(recorded) {
		played[name] = c.verdict
		switch {
		case c.verdict == lost:
			t.Errorf("%s is lost: %s", name, c.evidence)
		case recorded != nil && c.verdict != recorded[name]:
			t.Errorf("%s: got %s, want %s: %s", name, c.verdict, recorded[name], c.evidence)
		case c.verdict != holds:
			t.Logf("%s is %s: %s", name, c.verdict, c.evidence)
		}
	}
	return played
}
