//go:build !unix

package git

import "os/exec"

// endWithAll has no effect here: git's child processes end when git does.
func endWithAll(*exec.Cmd) {}

// limitMemory has no effect: only Linux can limit another process.
func limitMemory(int, uint64) {}

// reapOrphans does nothing here.
func reapOrphans(int) {}
