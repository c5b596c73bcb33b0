//go:build !unix

package git

import "os/exec"

// endWithChildren has no effect here: git's child processes end when git does.
func endWithChildren(*exec.Cmd) {}

// limitMemory has no effect: only Linux can limit another process.
func limitMemory(int, uint64) {}

// reapOrphans does nothing here.
func reapOrphans(int) {}
