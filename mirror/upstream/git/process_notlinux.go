//go:build unix && !linux

package git

import "syscall"

// endWithParent does nothing on this platform. Git's own lock files protect a clone from orphaned
// processes.
func endWithParent(*syscall.SysProcAttr) {}

// limitMemory does nothing, because only Linux can set resource limits on another process.
func limitMemory(int, uint64) {}
