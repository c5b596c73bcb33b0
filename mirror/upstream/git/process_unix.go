//go:build unix

package git

import (
	"os/exec"
	"syscall"
)

// endWithAll makes the command's context end its child processes too. SIGTERM lets them remove
// their temporary files.
func endWithAll(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	endWithParent(cmd.SysProcAttr)
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGTERM) }
}
