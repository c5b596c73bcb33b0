//go:build bench && linux

package bench

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"modmirror/cmd/e2e/harness"
)

// family returns pid and its children: the master of nginx and its workers. A new child has the
// master's title until it has started, and settled is false meanwhile.
func family(pid int) (out []int, settled bool) {
	out, settled = []int{pid}, true
	dirs, _ := filepath.Glob("/proc/[0-9]*") // the pattern is well-formed
	for _, dir := range dirs {
		child, err := strconv.Atoi(filepath.Base(dir))
		if err != nil {
			continue
		}
		name, _ := os.ReadFile(filepath.Join(dir, "cmdline")) // the process may have ended
		if bytes.Contains(name, []byte("cache loader")) {
			continue // it ends after a minute
		}
		if f, err := harness.StatOf(child); err == nil && f[1] == strconv.Itoa(pid) {
			out, settled = append(out, child), settled && !bytes.Contains(name, []byte("master process"))
		}
	}
	return out, settled
}

// busy returns the CPU use of the machine during d, in percent. While the benchmark is idle, this
// is the load of other programs, which lengthens the tail latencies.
func (b *bench) busy(d time.Duration) float64 {
	total, idle := harness.Ticks()
	b.idle(d)
	total2, idle2 := harness.Ticks()
	return 100 * (1 - (idle2-idle)/(total2-total))
}
