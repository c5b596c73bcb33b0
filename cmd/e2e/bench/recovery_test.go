//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/replicate/backup"
)

// This file has the floor and the table that TestBenchBackup and TestBenchRefill share.

const floorRow = "inflating and hashing"

// zipFloor checks all zips of a mirror on all processors, and writes nothing. Neither a restore nor
// a new node can be faster.
type zipFloor struct {
	dir      string
	versions []artifact.Manifest
}

// newZipFloor reads the catalog of the stopped mirror in dir.
func newZipFloor(t *testing.T, dir string) zipFloor {
	c, err := backup.OpenCatalog(dir)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()

	f := zipFloor{dir: dir}
	for m, err := range c.Manifests(t.Context()) {
		report(t, err)
		f.versions = append(f.versions, artifact.Manifest{Module: m.Module, Zip: m.Zip})
	}
	return f
}

func (f zipFloor) measure(t *testing.T) cost {
	blobs, err := store.OpenReadOnly(f.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer blobs.Close()

	began, used := time.Now(), processorTime(t, os.Getpid())
	var g errgroup.Group
	g.SetLimit(2 * runtime.GOMAXPROCS(0)) // no processor waits for the next zip
	for _, m := range f.versions {
		g.Go(func() error {
			file, err := blobs.Open(m.Zip) // checks the SHA-256
			if err != nil {
				return err
			}
			defer file.Close()

			_, err = artifact.CheckZip(t.Context(), file, m.Zip.Size, m.Module)
			return err
		})
	}
	report(t, g.Wait())

	return cost{wall: time.Since(began), cpu: processorTime(t, os.Getpid()) - used}
}

// cost is one measurement. A field is zero if it was not measured.
type cost struct {
	wall, cpu time.Duration
	memory    float64 // see peakDuring
}

func costOfCommand(t *testing.T, name string, args ...string) cost {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Stderr = os.Stderr

	began := time.Now()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	memory := peakDuring(cmd.Process.Pid, func() {
		if err := cmd.Wait(); err != nil {
			t.Fatalf("%s %q: %v", name, args, err)
		}
	})

	return cost{time.Since(began), cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(), memory}
}

func costOfCopy(t *testing.T, from, to string) cost {
	return costOfCommand(t, "sh", "-c", `cp -r "$0" "$1" && sync -f "$1"`, from, to)
}

func processorTime(t *testing.T, pid int) time.Duration {
	used, err := harness.CPUOf([]int{pid})
	report(t, err)
	return used
}

// peakDuring returns the peak RssAnon of a process while f runs, in MB. That leaves out the mapped
// catalog, whose pages the kernel can drop.
func peakDuring(pid int, f func()) (most float64) {
	over := make(chan struct{})
	defer func() { over <- struct{}{} }()

	go func() {
		for tick := time.Tick(20 * time.Millisecond); ; {
			select {
			case <-over:
				return
			case <-tick:
				mb, _ := harness.MemoryOf([]int{pid}, "RssAnon") // 0 once the process has ended
				most = max(most, mb)
			}
		}
	}()

	f()
	return
}

// costTable has a row for each operation, with one cost for each round.
type costTable struct {
	names []string
	rows  map[string][]cost
}

func (t *costTable) add(name string, c cost) {
	if t.rows == nil {
		t.rows = map[string][]cost{}
	}
	if t.rows[name] == nil {
		t.names = append(t.names, name)
	}
	t.rows[name] = append(t.rows[name], c)
}

// print prints the medians for a mirror of that many bytes. Each round is compared with its own floor.
func (t *costTable) print(bytes int64) {
	fmt.Printf("%-28s %8s %7s %8s %8s %8s  %s\n", "", "s", "MB/s", "x floor", "CPU s", "peak MB", "range, s")
	for _, name := range t.names {
		var wall, ratio, cpu, memory []float64
		for round, c := range t.rows[name] {
			wall = append(wall, c.wall.Seconds())
			ratio = append(ratio, c.wall.Seconds()/t.rows[floorRow][round].wall.Seconds())
			cpu = append(cpu, c.cpu.Seconds())
			memory = append(memory, c.memory)
		}

		fmt.Printf("%-28s %8.2f %7.0f %8.2f %8.2f %8.0f  %.2f to %.2f\n", name, median(wall),
			float64(bytes)/1e6/median(wall), median(ratio), median(cpu), median(memory), slices.Min(wall), slices.Max(wall))
	}
}
