//go:build bench && linux

package bench

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"filippo.io/age"

	"modmirror/sumdb/sumdbtest"
)

// TestBenchBackup is run by `make bench-backup`. It backs up, restores and checks a generated
// mirror. Each round also measures the floor, and a durable copy of the same files.
//
//	BENCH_MANIFESTS  the number of versions, default 20,000
//	BENCH_ZIPS       random (incompressible, the default), usual (like source code), or tiny
//	BENCH_ROUNDS     default 3; 0 only fills the mirror
//	BENCH_DIR        chooses the disk, and keeps the mirror between runs
//	BENCH=restore    only one backup to a directory, its restore, and the floor
func TestBenchBackup(t *testing.T) {
	number, zips := numberOf(t, "BENCH_MANIFESTS", 20_000), cmp.Or(os.Getenv("BENCH_ZIPS"), "random")
	zipOf := map[string]zipMaker{"random": randomZip, "usual": newZipPool().zip, "tiny": goModZip}[zips]
	if zipOf == nil {
		t.Fatalf("BENCH_ZIPS=%q: want random, usual or tiny", zips)
	}

	work, err := os.MkdirTemp(os.Getenv("BENCH_DIR"), "modmirror-bench-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(work) })

	b := backupBench{t: t, bin: os.Getenv("MODMIRROR_BENCH_BINARY"), work: work}
	b.data = filepath.Join(cmp.Or(os.Getenv("BENCH_DIR"), work), fmt.Sprintf("mirror-%s-%d", zips, number))
	began := time.Now()
	b.open(number, zipOf)
	held, err := filesBelow(filepath.Join(b.data, "blobs"))
	report(t, err)
	t.Logf("stocked with %d versions, %d MB, in %v", number, held.bytes/1e6, time.Since(began).Round(time.Second))
	if os.Getenv("BENCH_ROUNDS") == "0" {
		return
	}

	floor := newZipFloor(t, b.data)
	for range numberOf(t, "BENCH_ROUNDS", 3) {
		b.backUp("backup to a directory", "backup")
		b.table.add(floorRow, floor.measure(t))
		b.restore("restore", "backup")
		if os.Getenv("BENCH") != "restore" {
			b.otherForms()
		}
		b.remove("backup")
	}
	b.table.print(held.bytes)
}

type backupBench struct {
	t     *testing.T
	bin   string
	data  string // the mirror's data directory
	work  string
	key   string // verifier key of the checksum database
	table costTable
}

// open finds the mirror that an earlier run has kept, or makes it.
func (b *backupBench) open(number int, zipOf zipMaker) {
	if key, err := os.ReadFile(b.data + ".key"); err == nil {
		b.key = string(key)
		return
	}

	db := sumdbtest.New("sum.example.com/bench")
	stockWith(b.t, b.data, db, number, zipOf)
	b.key = db.Key()
	report(b.t, os.WriteFile(b.data+".key", []byte(b.key), 0o600))
	syscall.Sync()
}

// otherForms measures the other uses of a backup directory, and the other kinds of backup.
func (b *backupBench) otherForms() {
	b.table.add("cp -r of the backup; sync", costOfCopy(b.t, b.at("backup"), b.at("cp")))
	b.remove("cp")

	b.backUp("backup again, nothing new", "backup")
	b.backUp("backup --verify", "backup", "--verify")
	b.run("restore --check", "restore", "--check", b.at("backup"), "--sumdb", b.key, "--temp-dir", b.work)

	id, err := age.GenerateX25519Identity()
	if err != nil {
		b.t.Fatal(err)
	}
	b.backUp("encrypted backup", "sealed", "--recipient", id.Recipient().String())
	b.remove("sealed")

	b.backUp("backup to a tar", "backup.tar")
	b.restore("restore from a tar", "backup.tar")
	b.remove("backup.tar")
}

func (b *backupBench) backUp(row, to string, flags ...string) {
	b.run(row, append([]string{"backup", b.at(to), "--data-dir", b.data}, flags...)...)
}

func (b *backupBench) restore(row, from string) {
	b.run(row, "restore", b.at(from), "--data-dir", b.at("restored"), "--sumdb", b.key)
	b.remove("restored")
}

func (b *backupBench) run(row string, args ...string) {
	b.table.add(row, costOfCommand(b.t, b.bin, args...))
}

func (b *backupBench) at(name string) string { return filepath.Join(b.work, name) }

// remove also waits for the disk, so that the next measurement does not pay for the removal.
func (b *backupBench) remove(name string) {
	report(b.t, os.RemoveAll(b.at(name)))
	syscall.Sync()
}
