//go:build bench && linux

package bench

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/guard/licence"
	"modmirror/mirror/mirrortest/poll"
	"modmirror/replicate"
	"modmirror/replicate/replicatetest"
)

// largeMirror is a running node with a large catalog and a full ledger.
type largeMirror struct {
	bin, data string
	node      *harness.Process
	token     string // has no admin role
}

// large measures the queries of a mirror with BENCH_MANIFESTS versions (default 100,000). The size of
// the ledger is in proportion. All binaries must give the same output.
func (b *bench) large(t *testing.T) {
	count := positive(t, "BENCH_MANIFESTS", 100_000)
	stocked, db := filepath.Join(b.work, "large"), replicatetest.NewDatabase(t, "sum.example.org")
	ledgerSize := int64(count) * ledger.DefaultSize / 100_000
	b.publishUsual(t, stocked, db, count)
	writeFakeZips(t, stocked, count)
	b.recordLicences(t, stocked, count)
	b.fillLedger(t, stocked, count, ledgerSize)

	popular, flawed := nth(0), nth(30)
	const advisory = `[{"id":"GO-2030-0001","affected":[{"package":{"ecosystem":"Go","name":%q},"versions":[%q]}]}]`
	feed := tempFile(t, fmt.Sprintf(advisory, flawed.Path, flawed.Version[1:]))
	rules := denyRules + holdRule + "  - {advisories: " + feed + "}\n"
	current, next := tempFile(t, rules), tempFile(t, rules+"  - {deny: "+popular.Path+"}\n")

	var mirrors []largeMirror
	for _, bin := range b.binaries {
		m := startLarge(t, bin, stocked, "--sumdb", db.Key, "--ledger-size", fmt.Sprint(ledgerSize, "B"))
		m.run(t, "policy", "apply", current)
		m.token, _ = m.run(t, "token", "add", "ci", "--read", "git.example.test")
		mirrors = append(mirrors, m)
	}

	for _, args := range [][]string{
		{"who", popular.Path}, {"who", "--client", clientAt(7)}, {"affected"}, {"list", popular.Path},
		{"list"}, {"list", "--versions"}, {"policy", "test", next},
	} {
		what := strings.NewReplacer(popular.Path, "MODULE", " "+next, "").Replace(strings.Join(args, " "))
		b.compareQuery(t, what, mirrors, func(m largeMirror) (string, time.Duration) { return m.run(t, args...) })
	}
	b.compareQuery(t, "the page of dependents", mirrors, func(m largeMirror) (string, time.Duration) {
		report(t, discard(b.ctx, http.DefaultClient, m.node.URL+"/dependents/"+popular.Path, strings.TrimSpace(m.token)))
		return "", 0
	})
}

// compareQuery reports the CPU time of the node and the command together, and the node's memory.
func (b *bench) compareQuery(t *testing.T, what string, mirrors []largeMirror,
	query func(largeMirror) (output string, cpu time.Duration)) {
	want, _ := query(mirrors[0]) // also waits for the search index
	for _, m := range mirrors[1:] {
		if got, _ := query(m); got != want {
			t.Errorf("%s: %s prints\n%s\nand %s prints\n%s", what, m.bin, lastLines(got, 5), b.bin, lastLines(want, 5))
		}
	}

	runs := inTurns(b.rounds, mirrors, func(m largeMirror) (c cost) {
		pid := m.node.Cmd.Process.Pid
		b.waitIdle(t, pid)
		before := processorTime(t, pid)
		c.memory = peakDuring(pid, func() { _, c.cpu = query(m) })
		c.cpu += processorTime(t, pid) - before
		return c
	})
	b.addBinaries(what+", CPU ms", pickEach(runs, func(c cost) float64 { return milliseconds(c.cpu) }))
	b.addBinaries(what+", MB of the node", pickEach(runs, func(c cost) float64 { return c.memory }))
}

// waitIdle waits until a process has finished its background work, for a minute at most.
func (b *bench) waitIdle(t *testing.T, pid int) {
	for range 200 {
		before := processorTime(t, pid)
		b.idle(300 * time.Millisecond)
		if processorTime(t, pid) == before {
			return
		}
	}
}

// startLarge starts a node on a copy of the stocked directory.
func startLarge(t *testing.T, bin, stocked string, flags ...string) largeMirror {
	dir := t.TempDir()
	m := largeMirror{bin: bin, data: filepath.Join(dir, "data")}
	report(t, os.CopyFS(m.data, os.DirFS(stocked)))

	flags = append(flags, "--data-dir", m.data, "--offline", "--drain-delay", "0s", "--log-level", "error")
	var err error
	m.node, err = harness.StartProcess(bin, dir, filepath.Join(dir, "log"), []string{harness.NoInternet}, flags)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.node.Kill)

	hasReadLedger := func() bool {
		out, _ := exec.Command(bin, "who", nth(0).Path, "--data-dir", m.data).Output() // empty until then
		return len(out) > 0
	}
	if !poll.WaitUntil(5*time.Minute, hasReadLedger) {
		t.Fatalf("%s has not read its ledger:\n%s", bin, m.node.Output())
	}
	return m
}

// run returns the output and the CPU time of a command. Exit code 1 passes, because a full ledger
// causes a warning.
func (m largeMirror) run(t *testing.T, args ...string) (string, time.Duration) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), m.bin, append(args, "--data-dir", m.data)...)
	errs := new(strings.Builder)
	cmd.Stderr = errs

	out, err := cmd.Output()
	if err != nil && len(out) == 0 {
		t.Fatalf("modmirror %q: %v\n%s", args, err, errs)
	}
	return string(out), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
}

// writeFakeZips stores the zips of publishUsual, so that the node does not keep trying to repair them.
func writeFakeZips(t *testing.T, dir string, count int) {
	for i := 0; i < count; i += 3 {
		zip := []byte("zip of " + nth(i).String())
		name := artifact.DigestOf(zip).String()
		shard := filepath.Join(dir, "blobs", "sha256", name[:2])
		report(t, errors.Join(os.MkdirAll(shard, 0o700), os.WriteFile(filepath.Join(shard, name), zip, 0o600)))
	}
}

// recordLicences gives each zip of publishUsual a licence, as the first "list --licenses" would.
func (b *bench) recordLicences(t *testing.T, dir string, count int) {
	n, err := replicate.Open(b.ctx, replicate.Config{Dir: dir})
	if err != nil {
		t.Fatal(err)
	}
	defer func() { report(t, n.Close()) }()

	var g errgroup.Group
	g.SetLimit(512)
	for i := 0; i < count; i += 3 {
		g.Go(func() error {
			return n.Policies.SetLicence(b.ctx, nth(i), artifact.Licence{Expression: "MIT", Detector: licence.Detector}, 0)
		})
	}
	report(t, g.Wait())
}

// fillLedger records random downloads of the zips of publishUsual, until the ledger is full.
func (b *bench) fillLedger(t *testing.T, dir string, count int, size int64) {
	l := ledger.Open(ledger.Config{Dir: filepath.Join(dir, "ledger"), Size: size})
	defer l.Close()

	const clients, period = 2000, 20 * 24 * time.Hour
	r, now := rand.New(rand.NewPCG(1, 2)), time.Now()
	for l.Stats().Dropped == 0 {
		at := now.Add(-time.Duration(r.Int64N(int64(period))))
		l.Record(clientAt(r.IntN(clients)), nth(r.IntN(count)/3*3), "", at)
	}
	report(t, l.Cover(b.ctx)) // waits for the file
}

func clientAt(i int) string { return fmt.Sprintf("10.0.%d.%d", i/256, i%256) }
