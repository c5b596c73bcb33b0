//go:build bench && linux

package bench

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"modmirror/sumdb/sumdbtest"
)

// TestBenchBackup is run by `make bench-backup`. It backs up a generated mirror to a directory, and
// restores it. Each round also measures the floor. BENCH_MANIFESTS sets the number of versions
// (default 5,000), BENCH_ROUNDS that of rounds (default 3), and BENCH_DIR the disk.
func TestBenchBackup(t *testing.T) {
	work, err := os.MkdirTemp(os.Getenv("BENCH_DIR"), "modmirror-bench-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(work) })
	data, backup, restored := filepath.Join(work, "data"), filepath.Join(work, "backup"), filepath.Join(work, "restored")

	db := sumdbtest.New("sum.example.com/bench")
	stockUsual(t, data, db, positive(t, "BENCH_MANIFESTS", 5000))
	held, err := filesBelow(filepath.Join(data, "blobs"))
	report(t, err)
	floor := newZipFloor(t, data)

	var table costTable
	bin := os.Getenv("MODMIRROR_BENCH_BINARY")
	for range positive(t, "BENCH_ROUNDS", 3) {
		syscall.Sync() // do not measure earlier writes and removals
		table.add("backup to a directory", costOfCommand(t, bin, "backup", backup, "--data-dir", data))
		table.add(floorRow, floor.measure(t))
		table.add("restore", costOfCommand(t, bin, "restore", backup, "--data-dir", restored, "--sumdb", db.Key()))
		report(t, errors.Join(os.RemoveAll(backup), os.RemoveAll(restored)))
	}
	table.print(held.bytes)
}
