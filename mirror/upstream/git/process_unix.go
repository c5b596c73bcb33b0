//go:build unix

package git

import (
	"errors"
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

// canRelay reports whether socketPair works on this platform.
const canRelay = true

// socketPair returns a connection to a child process. Unlike two pipes, it shows the end of the child's
// output while this process still has the child's end open.
func socketPair() (ours, childs *os.File, err error) {
	// macOS has no SOCK_CLOEXEC, so the lock keeps other children from inheriting the sockets.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	pair, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	syscall.CloseOnExec(pair[0])
	syscall.CloseOnExec(pair[1])

	// Close interrupts only a socket that does not block.
	if err := syscall.SetNonblock(pair[0], true); err != nil {
		return nil, nil, errors.Join(err, syscall.Close(pair[0]), syscall.Close(pair[1]))
	}
	return os.NewFile(uintptr(pair[0]), "relay"), os.NewFile(uintptr(pair[1]), "child"), nil
}
