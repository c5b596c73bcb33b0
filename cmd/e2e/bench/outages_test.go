//go:build bench && linux

package bench

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

const (
	outageLatency = 20 * time.Millisecond // of each answer of a source or the centre
	fewBuilds     = 2                     // in a row whose builds each wait for many seconds
)

// outageSetUp is one way to run the mirror.
type outageSetUp struct {
	name string
	harness.SpoiledConfig
}

// All set-ups but the first have private modules from git, and the own checksum database.
var (
	publicNode = outageSetUp{"public only", harness.SpoiledConfig{Nodes: 1}}
	oneNode    = outageSetUp{"one node", harness.SpoiledConfig{Nodes: 1, Private: true}}
	threeNodes = outageSetUp{"three nodes", harness.SpoiledConfig{Nodes: 3, Private: true}}
	anEdge     = outageSetUp{"edge", harness.SpoiledConfig{Nodes: 1, Private: true, Edge: true}}

	outageSetUps = []outageSetUp{publicNode, oneNode, threeNodes, anEdge}
)

// outage is a way in which a host fails completely.
type outage struct {
	name  string
	begin func(*harness.Spoiler)
}

var outageKinds = []outage{
	{"503", func(s *harness.Spoiler) { s.Spoil(1, harness.Status503) }},
	{"refused", (*harness.Spoiler).Refuse},
	{"silent", func(s *harness.Spoiler) { s.Spoil(1, harness.HeaderStall) }},
}

// outageTarget names the hosts of a set-up that fail.
type outageTarget struct {
	setUp  outageSetUp
	centre bool // the centre fails, not the sources behind it
}

var outageTargets = []outageTarget{{oneNode, false}, {threeNodes, false}, {anEdge, false}, {anEdge, true}}

func (o outageTarget) String() string {
	if o.centre {
		return "centre"
	}
	return "sources"
}

func (o outageTarget) spoilers(s *harness.SpoiledSite) []*harness.Spoiler {
	if o.centre {
		return []*harness.Spoiler{s.ToCentre}
	}
	return s.Sources()
}

// outageBench is the state of the part "outages".
type outageBench struct {
	*bench
	builds int
	seed   uint64

	mu     sync.Mutex // guards the fields below
	faults []*faultRow
	downs  []downRow
}

// outages measures first builds while the mirror's neighbours fail. A first build is `go mod
// download` with an empty cache, for 20 public and 2 private versions that the mirror has never
// seen. BENCH_BUILDS sets their number at 10 %, by default 100. The rows for 1 % and for no
// faults get a quarter of that. BENCH_SEED chooses other faults.
func (b *bench) outages(t *testing.T) {
	o := &outageBench{bench: b, builds: positive(t, "BENCH_BUILDS", 100), seed: uint64(positive(t, "BENCH_SEED", 1))}
	defer o.print(t)

	for _, setUp := range outageSetUps { // these compare times, so they run alone
		t.Run("hundredth-"+setUp.name, func(t *testing.T) { o.hundredth(t, setUp) })
	}

	var lanes sync.WaitGroup // the others mostly wait
	for _, setUp := range outageSetUps {
		lanes.Go(func() { t.Run("tenth-"+setUp.name, func(t *testing.T) { o.tenth(t, setUp) }) })
	}
	for _, target := range outageTargets {
		name := fmt.Sprint(target.setUp.name, "-", target)
		lanes.Go(func() { t.Run("timed-"+name, func(t *testing.T) { o.timed(t, target) }) })
		lanes.Go(func() {
			t.Run("stalls-"+name, func(t *testing.T) { o.stalls(t, target) })
			t.Run("down-"+name, func(t *testing.T) { o.down(t, target) })
		})
	}
	lanes.Wait()
}

// start starts a site. Its first build has no faults, so no row measures the start of a node.
func (o *outageBench) start(t *testing.T, setUp outageSetUp, flags ...string) (*harness.SpoiledSite, *harness.Project) {
	t.Helper()
	c := setUp.SpoiledConfig
	c.Bin, c.Seed, c.Latency, c.Flags = o.bin, o.seed, outageLatency, flags
	s := harness.NewSpoiledSite(t, c)

	p := s.NewProject()
	if _, err := p.Build(); err != nil {
		t.Fatal(err)
	}
	return s, p
}

// hundredth alternates builds without faults and builds with 1 % of spoiled answers.
func (o *outageBench) hundredth(t *testing.T, setUp outageSetUp) {
	s, _ := o.start(t, setUp)
	clean, spoiled := o.newRow(setUp, "none"), o.newRow(setUp, "1 % of all answers")
	for range (o.builds + 3) / 4 {
		s.Spoil(0)
		clean.build(t, s, s.NewProject())
		s.Spoil(0.01)
		spoiled.build(t, s, s.NewProject())
	}

	add := func(what string, without, with float64, aim harness.Aim) {
		o.add(harness.Row{What: setUp.name + ", 1 % of all answers spoiled, " + what + " (peer: no faults)",
			Peer: harness.Samples{without}, Mirror: harness.Samples{with}, Aim: aim})
	}
	add("median s of a first build", clean.seconds.Median(), spoiled.seconds.Median(), ratioAtMost(1.2))
	add("mean s of a first build", mean(clean.seconds), mean(spoiled.seconds), harness.Aim{})
	add("requests to the sources", clean.each(clean.toSources), spoiled.each(spoiled.toSources), ratioAtMost(1.1))
}

// tenth spoils a tenth of all answers.
func (o *outageBench) tenth(t *testing.T, setUp outageSetUp) {
	s, _ := o.start(t, setUp)
	row := o.newRow(setUp, "10 % of all answers")
	s.Spoil(0.1)
	for range o.builds {
		row.build(t, s, s.NewProject())
	}
}

// stalls lets one answer of each host stall in each build.
func (o *outageBench) stalls(t *testing.T, target outageTarget) {
	s, _ := o.start(t, target.setUp)
	for _, fault := range []harness.Fault{harness.HeaderStall, harness.BodyStall} {
		row := o.newRow(target.setUp, fmt.Sprintf("%s: one %s each", target, fault))
		for range min(o.builds, fewBuilds) {
			for _, spoiler := range target.spoilers(s) {
				chance := 0.05
				if spoiler == s.ToGit { // it gets few requests
					chance = 0.3
				}
				spoiler.SpoilOne(chance, fault)
			}
			row.build(t, s, s.NewProject())
		}
	}
}

// timed starts builds at the beginning of an outage that ends.
func (o *outageBench) timed(t *testing.T, target outageTarget) {
	run := func(kind outage, length time.Duration) {
		t.Run(fmt.Sprint(kind.name, "-", length), func(t *testing.T) {
			s, _ := o.start(t, target.setUp)
			var projects []*harness.Project
			for range min(o.builds, fewBuilds) {
				projects = append(projects, s.NewProject())
			}

			for _, spoiler := range target.spoilers(s) {
				kind.begin(spoiler)
				defer time.AfterFunc(length, spoiler.Heal).Stop()
			}
			o.newRow(target.setUp, fmt.Sprintf("%s: %s for %.0f s", target, kind.name, length.Seconds())).build(t, s, projects...)
		})
	}

	lengths := []time.Duration{3 * time.Second, 10 * time.Second, 30 * time.Second}
	if target.setUp.Edge && !target.centre { // in a shorter one, the edge only waits for its centre
		lengths = lengths[2:]
	}
	for _, kind := range outageKinds {
		for _, length := range lengths {
			run(kind, length)
		}
	}
	if !target.centre {
		run(outage{"tiles 404", func(s *harness.Spoiler) { s.Spoil(1, harness.LateTile) }}, 3*time.Second)
	}
}

// downRow has the seconds of go commands in an outage that does not end.
type downRow struct {
	setUp, fault  string
	stored        []float64 // in the order of storedCommands
	first, second float64   // of builds that need new versions, and fail
}

// storedCommands need only files that the mirror has stored.
func storedCommands(p *harness.Project) [][]string {
	return [][]string{{"mod", "download", "all"}, {"list", "-m", "-u", "all"}, {"get", p.Root.Path + "@latest"}}
}

// down measures outages that do not end.
func (o *outageBench) down(t *testing.T, target outageTarget) {
	const listTTL = time.Second
	for _, kind := range outageKinds {
		t.Run(kind.name, func(t *testing.T) {
			s, stored := o.start(t, target.setUp, "--list-ttl", listTTL.String())
			runStored(t, stored)
			first, second := s.NewProject(), s.NewProject()
			o.idle(2 * listTTL)

			for _, spoiler := range target.spoilers(s) {
				kind.begin(spoiler)
			}
			row := downRow{setUp: target.setUp.name, fault: fmt.Sprintf("%s: %s", target, kind.name)}
			var running sync.WaitGroup
			running.Go(func() { row.stored = runStored(t, stored) })
			row.first, row.second = mustFail(t, first), mustFail(t, second)
			running.Wait()

			o.mu.Lock()
			defer o.mu.Unlock()
			o.downs = append(o.downs, row)
		})
	}
}

func runStored(t *testing.T, p *harness.Project) (seconds []float64) {
	for _, args := range storedCommands(p) {
		took, err := p.Go(args...)
		report(t, err)
		seconds = append(seconds, took.Seconds())
	}
	return seconds
}

func mustFail(t *testing.T, p *harness.Project) (seconds float64) {
	took, err := p.Build()
	if err == nil {
		t.Errorf("the build of %s passed without a source", p.Root)
	}
	return took.Seconds()
}

// faultRow has the results of the first builds under one fault.
type faultRow struct {
	setUp, fault        string
	builds              int
	seconds             harness.Samples // of the builds that passed
	toSources, toCentre int             // requests
}

func (o *outageBench) newRow(setUp outageSetUp, fault string) *faultRow {
	o.mu.Lock()
	defer o.mu.Unlock()
	r := &faultRow{setUp: setUp.name, fault: fault}
	o.faults = append(o.faults, r)
	return r
}

// build builds the projects side by side. A failure fails the test.
func (r *faultRow) build(t *testing.T, s *harness.SpoiledSite, projects ...*harness.Project) {
	sources, centre := requestsAt(s.Sources()...), requestsAt(s.ToCentre)
	times, errs := make([]time.Duration, len(projects)), make([]error, len(projects))
	var running sync.WaitGroup
	for i, p := range projects {
		running.Go(func() { times[i], errs[i] = p.Build() })
	}
	running.Wait()

	r.toSources += requestsAt(s.Sources()...) - sources
	r.toCentre += requestsAt(s.ToCentre) - centre
	r.builds += len(projects)
	for i, err := range errs {
		if err != nil {
			t.Errorf("%s: %v", r.fault, err)
			continue
		}
		r.seconds = append(r.seconds, times[i].Seconds())
	}
}

// each returns a total of the row for one build.
func (r *faultRow) each(total int) float64 { return float64(total) / float64(r.builds) }

// requestsAt adds up the requests that have reached the spoilers. It skips nil.
func requestsAt(spoilers ...*harness.Spoiler) (sum int) {
	for _, s := range spoilers {
		if s != nil {
			requests, _ := s.Counts()
			sum += requests
		}
	}
	return sum
}

func mean(s harness.Samples) (m float64) {
	for _, x := range s {
		m += x / float64(len(s))
	}
	return m
}

// print writes the two tables to the standard output and next to the corpus.
func (o *outageBench) print(t *testing.T) {
	var out bytes.Buffer
	line := func(cells ...string) { fmt.Fprintf(&out, "| %s |\n", strings.Join(cells, " | ")) }

	line("Set-up", "Fault", "First builds that pass", "Median s", "Longest s", "Requests of a build to the sources", "to the centre")
	out.WriteString("|---|---|--:|--:|--:|--:|--:|\n")
	for _, setUp := range outageSetUps {
		for _, r := range o.faults {
			if r.setUp == setUp.name {
				line(r.cells()...)
			}
		}
	}

	out.WriteString("\nSeconds in an outage that does not end. The commands for stored files pass, and the builds fail.\n\n")
	line("Set-up", "Fault", "Stored: `mod download`", "`list -m -u all`", "`get M@latest`", "First build of new versions", "Second")
	out.WriteString("|---|---|--:|--:|--:|--:|--:|\n")
	slices.SortFunc(o.downs, func(a, b downRow) int { return strings.Compare(a.setUp+a.fault, b.setUp+b.fault) })
	for _, r := range o.downs {
		cells := []string{r.setUp, r.fault}
		for _, seconds := range slices.Concat(r.stored, []float64{r.first, r.second}) {
			cells = append(cells, harness.Number(seconds))
		}
		line(cells...)
	}

	fmt.Printf("\n%s\n", out.Bytes())
	report(t, os.WriteFile(filepath.Join(o.dir, "outages.md"), out.Bytes(), 0o644))
}

func (r *faultRow) cells() []string {
	median, longest, toCentre := "–", "–", "–"
	if len(r.seconds) > 0 {
		median, longest = harness.Number(r.seconds.Median()), harness.Number(most(r.seconds))
	}
	if r.toCentre > 0 {
		toCentre = harness.Number(r.each(r.toCentre))
	}

	passed := fmt.Sprintf("%d of %d", len(r.seconds), r.builds)
	return []string{r.setUp, r.fault, passed, median, longest, harness.Number(r.each(r.toSources)), toCentre}
}
