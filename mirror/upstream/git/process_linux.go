package git

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// endWithParent makes the kernel end a process when the mirror is killed. Otherwise the process
// could write to a clone after a restart.
func endWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGTERM }

// limitMemory makes a process fail if it allocates more than n bytes. A sandbox may forbid the
// call.
func limitMemory(pid int, n uint64) {
	_ = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: n, Max: n}, nil)
}
