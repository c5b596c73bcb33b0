//go:build unix && !linux

package git

import "syscall"

// endWithParent does nothing on this platform. Git's own lock files protect a clone from orphaned
// processes.
func endWithParent(*syscall.SysProcAttr) {}

// limitMemory has no effect: only Linux can limit another process.
func limitMemory(int, uint64) {}
