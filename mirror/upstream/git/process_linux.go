package git

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// endWithParent makes the kernel terminate the child process if the mirror is killed. An orphaned
// git could otherwise still be writing to a clone after a restart.
func endWithParent(attr *syscall.SysProcAttr) { attr.Pdeathsig = syscall.SIGTERM }

// limitMemory limits a process to n bytes of memory. Errors are ignored, because a sandbox may
// forbid the system call.
func limitMemory(pid int, n uint64) {
	_ = unix.Prlimit(pid, unix.RLIMIT_DATA, &unix.Rlimit{Cur: n, Max: n}, nil)
}
