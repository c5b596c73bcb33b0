//go:build unix && !linux

package git

import "syscall"

// endWithParent does nothing here. The locks of git protect a clone from an orphaned process.
func endWithParent(*syscall.SysProcAttr) {}

// limitMemory has no effect: only Linux can limit another process.
func limitMemory(int, uint64) {}
