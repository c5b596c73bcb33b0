//go:build bench && linux

package bench

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"modmirror/sumdb/sumdbtest"
)

// TestBenchBackup is run by `make bench-backup`. It backs up a generated mirror to a directory, and
// restores it. Each round also measures the floor. BENCH_MANIFESTS sets the number of versions
// (default 5,000), BENCH_ROUNDS that of rounds (default 3), and BENCH_DIR the disk. BENCH_COMPARE names
// another binary with the same feature level, which restores the same backup in each round.
func TestBenchBackup(t *testing.T) {
	t.Run("usual zips", func(t *testing.T) { benchBackup(t, newZipPool().zip) })
	// Without the time for inflating, this shows what each version costs in a large mirror.
	t.Run("tiny zips", func(t *testing.T) { benchBackup(t, zipOfMod) })
}

func benchBackup(t *testing.T, makeZip zipMaker) {
	work, err := os.MkdirTemp(os.Getenv("BENCH_DIR"), "modmirror-bench-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(work) })
	data, backup, restored := filepath.Join(work, "data"), filepath.Join(work, "backup"), filepath.Join(work, "restored")

	db := sumdbtest.New("sum.example.com/bench")
	stockWith(t, data, db, positive(t, "BENCH_MANIFESTS", 5000), makeZip)
	held, err := filesBelow(filepath.Join(data, "blobs"))
	report(t, err)
	floor := newZipFloor(t, data)

	var table costTable
	restore := func(row, bin string) {
		table.add(row, costOfCommand(t, bin, "restore", backup, "--data-dir", restored, "--sumdb", db.Key()))
		report(t, os.RemoveAll(restored))
		syscall.Sync()
	}
	bin := os.Getenv("MODMIRROR_BENCH_BINARY")
	for range positive(t, "BENCH_ROUNDS", 3) {
		syscall.Sync() // do not measure earlier writes and removals
		table.add("backup to a directory", costOfCommand(t, bin, "backup", backup, "--data-dir", data))
		table.add(floorRow, floor.measure(t))
		restore("restore", bin)
		if other := os.Getenv("BENCH_COMPARE"); other != "" {
			restore("restore with BENCH_COMPARE", other)
		}
		report(t, os.RemoveAll(backup))
	}
	table.print(held.bytes)
}
