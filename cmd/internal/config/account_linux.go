package config

import (
	"errors"
	"runtime"

	"golang.org/x/sys/unix"

	"modmirror/cmd/internal/config/runfile"
)

// isDenied reports whether the user u is denied the given access to a file. It tries to open the
// file as that user, so ACLs and symlinks are taken into account. Unless this process runs as root,
// the result is always false.
func isDenied(u runfile.User, file string, want access) bool {
	flags := unix.O_PATH
	if want == canRead {
		flags = unix.O_RDONLY | unix.O_NONBLOCK
	}

	denied := make(chan bool)
	go func() {
		// The calls below change the credentials of this thread only. The thread is never unlocked,
		// so no other goroutine ever runs with those credentials.
		runtime.LockOSThread()
		if errors.Join(unix.Setgroups(u.Groups), unix.Setfsgid(u.GID), unix.Setfsuid(u.UID)) != nil {
			denied <- false
			return
		}

		fd, err := unix.Open(file, flags|unix.O_CLOEXEC, 0)
		if err == nil {
			_ = unix.Close(fd)
		}
		denied <- errors.Is(err, unix.EACCES)
	}()
	return <-denied
}
