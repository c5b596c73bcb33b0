//go:build bench && linux

package bench

import (
	"fmt"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// ledgerCost compares a mirror with and without a ledger, for the cheapest request that is recorded: a small zip from memory.
func (b *bench) ledgerCost(t *testing.T) {
	data := filepath.Join(b.work, "ledger")
	if out, err := exec.CommandContext(b.ctx, "cp", "-a", b.stocked, data).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	p := b.startPair(t)
	off, err := b.startMirror(data, p.peer.counted, "--ledger-keep=0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { report(t, off.stop()) })
	path, _, err := b.nearest(5e3)
	if err != nil {
		t.Fatal(err)
	}
	file, err := b.listFile("ledger-paths", []string{path})
	if err != nil {
		t.Fatal(err)
	}
	without, with := b.loads(t, pair{off, p.mirror}, file, 32)
	cpu := func(l round) float64 { return l.cpu }
	b.add(harness.Row{What: "small zip with the ledger, server CPU µs/request (peer: without)", Peer: pick(without, cpu), Mirror: pick(with, cpu), Aim: ratioAtMost(1.02)})
	took, _ := b.packageBench(t, "cmd/internal/feature/ledger", "Fetched", 1e3)
	b.add(harness.Row{What: "recording alone, µs (peer: the request)", Peer: pick(without, cpu), Mirror: took, Aim: ratioAtMost(0.02)})
	took, _ = b.packageBench(t, "mirror", "Count", 1e3)
	b.add(harness.Row{What: "counting for the dashboard, µs (peer: the request)", Peer: pick(without, cpu), Mirror: took, Aim: ratioAtMost(0.02)})
}

// ledgerSize measures a full ledger and a large advisory feed.
func (b *bench) ledgerSize(t *testing.T) {
	took, size := b.packageBench(t, "mirror/guard/ledger", "Who", 1e6)
	b.add(harness.Row{What: "ledger of 1,000,000 rows, ms a query", Peer: nil, Mirror: took, Aim: harness.LessThan(1000)})
	b.add(harness.Row{What: "ledger of 1,000,000 rows, MB of heap", Peer: nil, Mirror: size, Aim: harness.LessThan(80)})
	_, size = b.packageBench(t, "mirror/guard/ledger", "Flood", 1)
	b.add(harness.Row{What: "ledger after 1,000,000 names from one client, MB of heap", Peer: nil, Mirror: size, Aim: harness.LessThan(80)})
	took, size = b.packageBench(t, "mirror/guard/advisory", "Match", 1e3)
	b.add(harness.Row{What: "100,000 advisories, µs for a module with 300", Peer: nil, Mirror: took, Aim: harness.LessThan(5)})
	b.add(harness.Row{What: "100,000 advisories, MB of heap", Peer: nil, Mirror: size, Aim: harness.LessThan(100)})
}

// packageBench runs a Go benchmark. It returns the times divided by unit (in ns), and the reported
// megabytes.
func (b *bench) packageBench(t *testing.T, pkg, name string, unit float64) (took, size harness.Samples) {
	out, err := exec.CommandContext(b.ctx, "go", "test", "-run=^$", "-bench=^Benchmark"+name+"$", fmt.Sprint("-count=", b.rounds), "modmirror/"+pkg).CombinedOutput()
	for _, m := range regexp.MustCompile(`([\d.]+) ns/op(?:\s+([\d.]+) MB)?`).FindAllStringSubmatch(string(out), -1) {
		ns, _ := strconv.ParseFloat(m[1], 64)
		mb, _ := strconv.ParseFloat(m[2], 64)
		took, size = append(took, ns/unit), append(size, mb)
	}
	if err != nil || len(took) == 0 {
		t.Fatalf("%v\n%s", err, out)
	}
	return took, size
}
