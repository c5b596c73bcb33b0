package harness

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"
)

// StatOf returns the fields of /proc/<pid>/stat that follow the program name, starting with state
// and ppid. See proc(5).
func StatOf(pid int) ([]string, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return nil, err
	}

	i := strings.LastIndexByte(string(b), ')') // the name may contain any character
	f := strings.Fields(string(b[i+1:]))
	if len(f) < 15 {
		return nil, fmt.Errorf("/proc/%d/stat: %q", pid, b)
	}
	return f, nil
}

// CPUOf returns the total user and system CPU time that the processes have used.
func CPUOf(pids []int) (time.Duration, error) {
	const tick = 10 * time.Millisecond // USER_HZ is 100 on every Linux that Go runs on
	var sum time.Duration
	for _, pid := range pids {
		f, err := StatOf(pid)
		if err != nil {
			return 0, err
		}

		for _, field := range f[11:13] { // utime and stime
			n, err := strconv.ParseInt(field, 10, 64)
			if err != nil {
				return 0, err
			}
			sum += time.Duration(n) * tick
		}
	}
	return sum, nil
}

// Ticks returns the total and idle CPU time of the machine in clock ticks, as reported by
// /proc/stat.
func Ticks() (total, idle float64) {
	stat, err := os.ReadFile("/proc/stat")
	if err != nil {
		return 0, 0
	}

	// The columns after "steal" count guest time, which the earlier columns already include.
	const idleColumn, iowaitColumn, stealColumn = 3, 4, 7

	line, _, _ := strings.Cut(string(stat), "\n")
	for i, f := range strings.Fields(line)[1:] {
		n, err := strconv.ParseFloat(f, 64)
		if err != nil || i > stealColumn {
			break
		}
		total += n
		if i == idleColumn || i == iowaitColumn {
			idle += n
		}
	}
	return total, idle
}

// MachineName returns the CPU model and kernel version of this machine.
func MachineName() string {
	cpu, kernel := "unknown processor", ""
	if b, err := os.ReadFile("/proc/cpuinfo"); err == nil {
		if _, rest, ok := strings.Cut(string(b), "model name"); ok {
			line, _, _ := strings.Cut(rest, "\n")
			cpu = strings.TrimLeft(line, "\t :")
		}
	}

	if b, err := os.ReadFile("/proc/sys/kernel/osrelease"); err == nil {
		kernel = ", Linux " + strings.TrimSpace(string(b))
	}
	return cpu + kernel
}

// MemoryOf sums a field of /proc/<pid>/status, in MB: VmRSS for current memory, or VmHWM for the
// peak.
func MemoryOf(pids []int, field string) (float64, error) {
	var sum float64
	for _, pid := range pids {
		kb, err := StatusField(pid, field)
		if err != nil {
			return 0, err
		}
		sum += kb * 1024 / 1e6
	}
	return sum, nil
}

// StatusField returns the number in a field of /proc/<pid>/status.
func StatusField(pid int, field string) (float64, error) {
	f, err := os.Open(fmt.Sprintf("/proc/%d/status", pid))
	if err != nil {
		return 0, err
	}
	defer f.Close()

	for s := bufio.NewScanner(f); s.Scan(); {
		if rest, ok := strings.CutPrefix(s.Text(), field+":"); ok {
			return strconv.ParseFloat(strings.TrimSpace(strings.TrimSuffix(rest, "kB")), 64)
		}
	}
	return 0, fmt.Errorf("process %d has no %s", pid, field)
}

// RSS is like [MemoryOf], but for a single process.
func RSS(t *testing.T, p *Process, field string) float64 {
	t.Helper()
	mb, err := MemoryOf([]int{p.Cmd.Process.Pid}, field)
	if err != nil {
		t.Fatal(err)
	}
	return mb
}
