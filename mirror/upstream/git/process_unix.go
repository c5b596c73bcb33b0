//go:build unix

package git

import (
	"os"
	"os/exec"
	"syscall"
)

// endWithChildren arranges for cancellation to terminate the command's child processes too. It uses
// SIGTERM so that they can remove their temporary files.
func endWithChildren(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	endWithParent(cmd.SysProcAttr)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
}

// reapOrphans waits for the children that git left in its process group when it exited. If the
// mirror is PID 1, as in a container, it inherits them and must reap them to avoid zombies. With
// any other PID there is nothing to do.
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
