//go:build unix

package git

import (
	"os"
	"os/exec"
	"syscall"
)

// endWithChildren makes the command's context end its child processes too. SIGTERM lets them remove
// their temporary files.
func endWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	endWithParent(cmd.SysProcAttr)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
}

// reapOrphans waits for the children that an ended git has left in its process group. The first
// process of a container inherits them, and each would stay as a zombie. Elsewhere it returns at once.
func reapOrphans(group int) {
	if os.Getpid() != 1 {
		return
	}

	for {
		_, err := syscall.Wait4(-group, nil, 0, nil)
		if err != nil && err != syscall.EINTR {
			return
		}
	}
}
