//go:build linux || darwin

package runfile

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"syscall"
)

// IsOwn reports whether the file belongs to the current user.
func IsOwn(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Geteuid()
}

// isTrustedFile reports whether the file belongs to root or the current user, and is not
// world-writable. It may be writable by its group.
func isTrustedFile(info fs.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && (st.Uid == 0 || int(st.Uid) == os.Geteuid()) && info.Mode().Perm()&0o002 == 0
}

func sameOwner(a, b fs.FileInfo) bool {
	x, okX := a.Sys().(*syscall.Stat_t)
	y, okY := b.Sys().(*syscall.Stat_t)
	return okX && okY && x.Uid == y.Uid
}

// openNoFollow safely opens a file in another user's directory. It follows no symbolic link, and
// does not block on a named pipe.
func openNoFollow(path string) (*os.File, error) {
	return os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
}

// lockFile locks f until it is closed or the process exits.
func lockFile(f *os.File) error { return syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB) }

// isLocked reports whether a process has locked the file.
func isLocked(f *os.File) bool {
	err := syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) // released when f is closed
	return errors.Is(err, syscall.EWOULDBLOCK)
}

// rights returns the SCM_RIGHTS control message that passes fd to another process.
func rights(fd uintptr) []byte { return syscall.UnixRights(int(fd)) }

// send sends one datagram. It calls sendmsg directly, because WriteMsgUnix rejects connected
// datagram sockets.
func send(conn *net.UnixConn, message string, control []byte) error {
	raw, err := conn.SyscallConn()
	if err != nil {
		return err
	}

	var sendErr error
	err = raw.Write(func(fd uintptr) (done bool) {
		sendErr = syscall.Sendmsg(int(fd), []byte(message), control, nil, 0)
		return !errors.Is(sendErr, syscall.EAGAIN)
	})
	return errors.Join(err, sendErr)
}
