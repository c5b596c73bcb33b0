//go:build !unix

package git

import (
	"errors"
	"os"
	"os/exec"
)

// endWithChildren does nothing on this platform, where git's child processes exit when git does.
func endWithChildren(*exec.Cmd) {}

// limitMemory does nothing on this platform. Limiting git's memory is supported only on Linux.
func limitMemory(int, uint64) {}

// reapOrphans does nothing on this platform.
func reapOrphans(int) {}

// canRelay is false, because a child process inherits no socket on this platform.
const canRelay = false

func socketPair() (ours, childs *os.File, err error) { return nil, nil, errors.ErrUnsupported }
