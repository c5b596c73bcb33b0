//go:build bench && linux

package bench

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// A machine with two cores cannot give one each to a client, three nodes and their upstream. So
// each process gets an equal part of a core. All delays grow by the same factor, and the measured
// times are divided by it.
const (
	quotaFactor = 3
	// cpuQuota is far below a round trip, so that a throttled process still responds promptly.
	cpuQuota = 4 * time.Millisecond
)

// withCPUQuota returns a script that runs bin in a cgroup of its own. It needs root.
func withCPUQuota(t *testing.T, bin string) string {
	t.Helper()
	quota, period := cpuQuota.Microseconds(), quotaFactor*cpuQuota.Microseconds()

	root, settings := "/sys/fs/cgroup", map[string]string{"cpu.max": fmt.Sprint(quota, period)}
	if _, err := os.Stat("/sys/fs/cgroup/cpu/cpu.cfs_quota_us"); err == nil { // cgroup v1
		root = "/sys/fs/cgroup/cpu"
		settings = map[string]string{"cpu.cfs_quota_us": fmt.Sprint(quota), "cpu.cfs_period_us": fmt.Sprint(period)}
	}

	group, err := os.MkdirTemp(root, "modmirror-bench-")
	if err != nil {
		t.Fatalf("cannot create a cgroup; ZONES_LAYOUTS can leave out the layouts with a CPU quota: %v", err)
	}
	t.Cleanup(func() { report(t, os.Remove(group)) })
	writeFiles(t, group, settings)

	name := filepath.Join(t.TempDir(), filepath.Base(bin))
	script := fmt.Sprintf("#!/bin/sh\necho $$ >%q && exec %q \"$@\"\n", filepath.Join(group, "cgroup.procs"), bin)
	if err := os.WriteFile(name, []byte(script), 0o755); err != nil {
		t.Fatal(err)
	}
	return name
}
