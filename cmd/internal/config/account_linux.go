package config

import (
	"errors"
	"os"
	"runtime"
	"syscall"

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

// Assume makes this whole process access files as the account, until it calls restore. Unless the
// process already runs as that user, it must run as root.
func (a *Account) Assume() (restore func() error, _ error) {
	uid, gid := os.Geteuid(), os.Getegid()
	if uid == a.UID {
		return func() error { return nil }, nil
	}
	groups, err := syscall.Getgroups()
	if err != nil {
		return nil, err
	}

	// Unlike those of package unix, these calls change all threads.
	restore = func() error {
		return errors.Join(syscall.Seteuid(uid), syscall.Setegid(gid), syscall.Setgroups(groups))
	}
	if err := errors.Join(syscall.Setgroups(a.Groups), syscall.Setegid(a.GID), syscall.Seteuid(a.UID)); err != nil {
		return nil, errors.Join(err, restore())
	}
	return restore, nil
}
