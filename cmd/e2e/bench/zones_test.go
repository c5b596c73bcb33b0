//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

const (
	upstreamRoundTrip = 30 * time.Millisecond
	zoneRoundTrip     = 80 * time.Millisecond
	slowFsync         = 10 * time.Millisecond // as on a network volume

	asyncFlag = "--async-commit"

	otherSuffix = "-other" // ends the name of a layout that runs BENCH_COMPARE
)

var layouts = []layout{
	{name: "direct"},
	{name: "one", nodes: 1, baseline: "direct", limit: 1.1},
	{name: "lan", nodes: 3, baseline: "one"},
	{name: "slow-one", nodes: 1, slowDisk: true, baseline: "direct", limit: 1.5},
	{name: "slow-lan", nodes: 3, slowDisk: true, baseline: "direct", limit: 1.5},
	{name: "zones", nodes: 3, zones: true, baseline: "lan", limit: 1.5},
	{name: "leader", nodes: 3, zones: true, atLeader: true, baseline: "zones"},
	{name: "robin", nodes: 3, zones: true, robin: true, baseline: "zones", limit: 1.3},
	{name: "own", nodes: 3, zones: true, own: true, baseline: "lan", limit: 2},
	{name: "async", nodes: 3, zones: true, async: true, baseline: "lan", limit: 1.1},
	{name: "core-direct", quota: true},
	{name: "core-one", nodes: 1, quota: true, baseline: "core-direct", limit: 1.25},
	{name: "core-lan", nodes: 3, quota: true, baseline: "core-direct"},
	{name: "core-zones", nodes: 3, zones: true, quota: true, baseline: "core-direct"},
	{name: "core-leader", nodes: 3, zones: true, atLeader: true, quota: true, baseline: "core-direct"},
}

// coldCommand is a go command: a row of the table.
type coldCommand struct {
	name, args string
	files      map[string]string
	// newOn is the host on which each run releases a version, which becomes the last argument.
	newOn string
}

func (p project) commands() []coldCommand {
	return []coldCommand{
		// go list -deps downloads what go build does, and compiles nothing.
		{name: "build", args: "list -deps .", files: map[string]string{"app.go": p.source, "go.mod": p.goMod, "go.sum": p.goSum}},
		{name: "tidy", args: "mod tidy", files: map[string]string{"app.go": p.source, "go.mod": p.directMod}},
		{name: "download", args: "mod download all", files: map[string]string{"go.mod": p.goMod}},
	}
}

func getCommand(what string) coldCommand {
	return coldCommand{name: "get", args: "get " + what, files: map[string]string{"go.mod": emptyMod}}
}

// zones measures cold go commands in each layout. ZONES_COMMANDS and ZONES_LAYOUTS select cells by
// comma-separated names. ZONES_FLAGS adds flags to the nodes.
// The requests of each cell's last run are written to traces/ in BENCH_DIR.
func (b *bench) zones(t *testing.T) {
	p := b.openProject(t)
	o := newOrigin(t, p)

	commands := slices.Concat([]coldCommand{getCommand("github.com/spf13/cobra")}, p.commands(), []coldCommand{
		{name: "public", args: "mod download", newOn: "example.com"},
		{name: "private", args: "mod download", newOn: harness.CompanyHost},
	})
	commands = selected(t, "ZONES_COMMANDS", commands, func(c coldCommand) string { return c.name })
	columns := selected(t, "ZONES_LAYOUTS", layouts, func(l layout) string { return l.name })
	if exec.Command(b.bin, "serve", asyncFlag, "--help").Run() != nil {
		t.Logf("this binary has no %s", asyncFlag)
		columns = slices.DeleteFunc(columns, func(l layout) bool { return l.async })
	}
	if os.Geteuid() != 0 {
		t.Log("the layouts with a CPU quota need root")
		columns = slices.DeleteFunc(columns, func(l layout) bool { return l.quota })
	}
	columns = withOtherBinaries(columns, b.binaries[1:])

	table := "| s |"
	for _, l := range columns {
		table += " " + l.name + " |"
	}
	table += "\n|---|" + strings.Repeat("--:|", len(columns))

	for _, c := range commands {
		runs := b.measureCold(t, o, c, columns, positive(t, "BENCH_ROUNDS", b.coldRounds()))
		b.addColdRows(o, c, columns, runs)

		table += "\n| " + c.name + " |"
		for _, l := range columns {
			table += " " + harness.Number(secondsOf(runs[l.name]).Median()) + " |"
		}
	}
	fmt.Printf("\n%s\n\n", table)
}

// withOtherBinaries adds to each layout with nodes a copy for each of the binaries.
func withOtherBinaries(columns []layout, binaries []string) (all []layout) {
	for _, l := range columns {
		all = append(all, l)
		if l.nodes == 0 {
			continue
		}

		for _, bin := range binaries {
			other := l
			other.name, other.bin, other.limit = l.name+otherSuffix, bin, 0
			all = append(all, other)
		}
	}
	return all
}

// selected returns the elements that an environment variable names, or all if it is empty.
func selected[T any](t *testing.T, variable string, all []T, nameOf func(T) string) (chosen []T) {
	if os.Getenv(variable) == "" {
		return slices.Clone(all)
	}

	var names []string
	for _, e := range all {
		names = append(names, nameOf(e))
	}
	for name := range strings.SplitSeq(os.Getenv(variable), ",") {
		i := slices.Index(names, name)
		if i < 0 {
			t.Fatalf("%s has %q: want some of %s", variable, name, strings.Join(names, ","))
		}
		chosen = append(chosen, all[i])
	}
	return chosen
}

// measureCold runs a command in each layout in turn, and returns the runs by layout.
func (b *bench) measureCold(t *testing.T, o *origin, c coldCommand, columns []layout, rounds int) map[string][]coldRun {
	runsPerSite := 1
	if c.newOn != "" { // a new version needs no new cluster
		rounds, runsPerSite = 1, rounds
	}

	runs := map[string][]coldRun{}
	measure := func(t *testing.T, round int) {
		var sites []*coldSite
		for _, l := range columns {
			sites = append(sites, b.launchSite(t, l, o)) // the elections run side by side
		}
		for _, s := range sites {
			s.waitReady() // before any measurement, which starting nodes would slow
		}

		for repeat := range runsPerSite {
			for _, s := range turnsOf(round+repeat, sites) {
				args := c.args
				if c.newOn != "" {
					args += " " + o.release(c.newOn)
				}

				syscall.Sync() // do not measure the writes of earlier runs
				run := s.runGo(args, c.files)
				runs[s.name] = append(runs[s.name], run)
				writeFiles(t, filepath.Join(b.dir, "traces"), map[string]string{c.name + "-" + s.name: run.trace()})
				if repeat == runsPerSite-1 {
					s.kill()
				}
			}
		}
	}

	for round := range rounds {
		if !t.Run(c.name, func(t *testing.T) { measure(t, round) }) {
			t.FailNow()
		}
	}
	return runs
}

// addColdRows reports a command's times, CPU time, wasted prefetches and WAN round trips.
func (b *bench) addColdRows(o *origin, c coldCommand, columns []layout, runs map[string][]coldRun) {
	var wasted harness.Samples
	for _, l := range columns {
		if l.nodes == 0 {
			continue
		}
		if c.name == "get" && l.name == "zones" {
			l.limit = 2
		}

		row := harness.Row{What: fmt.Sprintf("cold %s, %s, s (peer: %s)", c.name, l.name, l.baseline),
			Peer: secondsOf(runs[l.baseline]), Mirror: secondsOf(runs[l.name])}
		if l.limit > 0 && len(row.Peer) > 0 && c.newOn == "" {
			row.Aim = ratioAtMost(l.limit)
		}
		b.add(row)

		if direct := secondsOf(runs[l.withoutMirror()]); len(direct) > 0 {
			b.add(harness.Row{What: fmt.Sprintf("cold %s, %s, times as long as with no mirror", c.name, l.name),
				Mirror: ratiosByRound(row.Mirror, direct)})
		}
		if other := secondsOf(runs[l.name+otherSuffix]); len(other) > 0 {
			b.addBinaries(fmt.Sprintf("cold %s, %s, s", c.name, l.name), []harness.Samples{row.Mirror, other})
		}

		var cpu harness.Samples
		for _, run := range runs[l.name] {
			wasted = append(wasted, run.wasted(o))
			cpu = append(cpu, run.cpu.Seconds())
		}
		b.add(harness.Row{What: fmt.Sprintf("cold %s, %s, CPU s of the nodes", c.name, l.name), Mirror: cpu})

		if l.zones && !l.quota && len(runs["lan"]) > 0 {
			fmt.Printf("cold %s, %s, WAN round trips a request:%s\n", c.name, l.name, roundTrips(runs[l.name], runs["lan"]))
		}
	}

	if c.newOn == "" {
		b.add(harness.Row{What: "cold " + c.name + ", wasted prefetches, % of bytes", Mirror: wasted, Aim: harness.LessThan(10)})
	}
}

// ratiosByRound divides each sample by the baseline of the same round.
func ratiosByRound(samples, baseline harness.Samples) (ratios harness.Samples) {
	for round, s := range samples {
		ratios = append(ratios, s/baseline[round])
	}
	return ratios
}

func secondsOf(runs []coldRun) (s harness.Samples) {
	for _, r := range runs {
		s = append(s, r.took.Seconds())
	}
	return s
}

// roundTrips describes for how many serial WAN round trips each kind of request waits. That is its
// mean time beyond the time in a LAN, divided by the round-trip time.
func roundTrips(wan, lan []coldRun) (text string) {
	for _, kind := range []string{"/@v/list", ".info", ".mod", ".zip", "/lookup/", "/tile/"} {
		if took := meanTime(wan, kind); took > 0 {
			text += fmt.Sprintf(" %s %.1f", filepath.Base(kind), float64(took-meanTime(lan, kind))/float64(zoneRoundTrip))
		}
	}
	return text
}

// meanTime returns the mean duration of the client's requests whose path contains part, or 0.
func meanTime(runs []coldRun, part string) time.Duration {
	var sum, count time.Duration
	for _, r := range runs {
		for _, e := range r.client {
			if strings.Contains(e.path, part) {
				sum += e.took
				count++
			}
		}
	}
	return sum / max(count, 1)
}
