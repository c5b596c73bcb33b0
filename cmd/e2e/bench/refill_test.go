//go:build bench && linux

package bench

import (
	"encoding/json"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/mirrortest/poll"
)

// TestBenchRefill is run by `make bench-refill`. A new node joins a mirror with REFILL (default
// 5,000) generated versions, whose zips have 50 KB on average and up to some MB. The test
// measures the time until the node is ready and has the catalog and every blob. Each round also
// measures the floor, and a durable copy of the same directory on the same disk. REFILL_ROUNDS sets
// the number of rounds (default 3), and BENCH_DIR the disk.
func TestBenchRefill(t *testing.T) {
	b := refillBench{Cluster: &harness.Cluster{Site: harness.NewSite(t)}}
	b.Bin = os.Getenv("MODMIRROR_BENCH_BINARY")
	if b.Bin == "" {
		t.Fatal("MODMIRROR_BENCH_BINARY is not set: run this by `make bench-refill`")
	}
	number, rounds := positive(t, "REFILL", 5000), positive(t, "REFILL_ROUNDS", 3)
	dir, err := os.MkdirTemp(os.Getenv("BENCH_DIR"), "modmirror-refill-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	b.Dir, b.number = dir, number
	b.Source = []string{"--upstream", b.Upstream.URL(), "--sumdb", b.DB.Key()}
	b.Token = b.NewToken("cluster-token")
	b.stock()

	var table costTable
	for range rounds {
		b.round(&table)
	}
	table.print(b.held.bytes)
}

func median(s []float64) float64 {
	s = slices.Sorted(slices.Values(s))
	return s[len(s)/2]
}

// refillBench is a cluster whose first node has everything.
type refillBench struct {
	*harness.Cluster
	number int
	held   tally // blobs of the first node
	floor  zipFloor
}

// stock fills the first node, and starts it.
func (b *refillBench) stock() {
	b.T.Helper()
	began := time.Now()
	full := b.AddNode()
	full.Extra = []string{"--log-level", "warn"}
	stockUsual(b.T, full.Dir, b.DB, b.number)
	var err error
	if b.held, err = filesBelow(blobFilesOf(full)); err != nil {
		b.T.Fatal(err)
	}
	b.T.Logf("stocked with %d versions, %d MB of blobs, in %v", b.number, b.held.bytes/1e6, time.Since(began).Round(time.Second))
	b.floor = newZipFloor(b.T, full.Dir)
	b.does("sync", "-f", b.Dir)
	b.StartNodes(full)
}

// round measures the baselines, and fills a new node, once.
func (b *refillBench) round(table *costTable) {
	b.T.Helper()
	full, to := b.Nodes[0], filepath.Join(b.Dir, "copy")

	// The node runs, and replaces its other files at any time.
	blobs := filepath.Join(full.Dir, "blobs")
	table.add("cp -r; sync", costOfCopy(b.T, blobs, to))
	b.gone(to)
	const untar = `mkdir "$1" && tar -C "$0" -cf - . | tar -C "$1" -xf - && sync -f "$1"`
	table.add("tar | tar; sync", costOfCommand(b.T, "sh", "-c", untar, blobs, to))
	b.gone(to)
	b.does("sync", "-f", b.Dir)
	table.add(floorRow, b.floor.measure(b.T))

	n := b.AddNode()
	n.Extra = full.Extra
	began, sent := time.Now(), processorTime(b.T, full.Cmd.Process.Pid)
	b.Launch(n)
	memory := peakDuring(n.Cmd.Process.Pid, func() {
		b.waitFor(n, func(s refilled) bool { return s.seq >= int64(b.number) })
		table.add("the catalog is here", cost{wall: time.Since(began)})
		b.waitFor(n, func(s refilled) bool { return s.held >= float64(b.number) && s.missing == 0 })
		if err := n.WaitReady(time.Minute); err != nil {
			b.T.Fatal(err)
		}
	})
	took := time.Since(began)
	table.add("a new node is complete", cost{took, processorTime(b.T, n.Cmd.Process.Pid), memory})
	table.add("the first node meanwhile", cost{wall: took, cpu: processorTime(b.T, full.Cmd.Process.Pid) - sent})

	if have, err := filesBelow(blobFilesOf(n)); err != nil || have != b.held {
		b.T.Fatalf("the new node holds %+v, %v; the first one %+v", have, err, b.held)
	}
	if out, err := b.RunClusterCommand(full, "remove", n.Name, "--yes"); err != nil {
		b.T.Fatalf("remove: %v\n%s", err, out)
	}
	n.Kill()
	b.gone(n.Dir)
}

// refilled is the progress of a new node, from its status and its metrics.
type refilled struct {
	seq           int64
	held, missing float64
}

// waitFor polls a node until ok returns true.
func (b *refillBench) waitFor(n *harness.Node, ok func(refilled) bool) {
	b.T.Helper()
	var s refilled
	var err error
	poll.WaitWithin(b.T, 30*time.Minute, "the refill", func() bool {
		s, err = refilledAt(n.URL)
		return err == nil && ok(s)
	}, func() string { return fmt.Sprintf("%+v, %v\n%s", s, err, harness.Tail(n.Output(), 4000)) })
}

// plainClient asks for no compression, which would take processor time from the measured node.
var plainClient = &http.Client{Transport: &http.Transport{DisableCompression: true}}

func refilledAt(url string) (s refilled, err error) {
	body, err := harness.BodyOf(http.DefaultClient, url+"/status")
	if err != nil {
		return s, err
	}
	var st api.Status
	if err := json.Unmarshal(body, &st); err != nil {
		return s, err
	}
	body, err = harness.BodyOf(plainClient, url+"/metrics")
	if err != nil {
		return s, err
	}
	text := string(body)
	s.seq = st.Node.Seq
	s.held, s.missing = harness.MetricIn(text, "modmirror_blobs_held_leaves "), harness.MetricIn(text, "modmirror_blobs_missing ")
	return s, nil
}

func (b *refillBench) does(name string, args ...string) {
	b.T.Helper()
	if out, err := exec.CommandContext(b.T.Context(), name, args...).CombinedOutput(); err != nil {
		b.T.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
}

func (b *refillBench) gone(path string) {
	b.T.Helper()
	if err := os.RemoveAll(path); err != nil {
		b.T.Fatal(err)
	}
}

func blobFilesOf(n *harness.Node) string { return filepath.Join(n.Dir, "blobs") }

// tally is the number and size of the files in a directory.
type tally struct {
	files int
	bytes int64
}

func filesBelow(dir string) (n tally, err error) {
	err = filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return err
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		n.files++
		n.bytes += info.Size()
		return nil
	})
	return n, err
}
