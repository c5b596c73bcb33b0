//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package replicate

import (
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"modmirror/replicate/catalog"
)

// Lock keeps other modmirror processes out of dir until the returned Closer is closed. It fails
// with [ErrLocked] if another process holds the lock.
//
// bbolt's lock on the log file is not enough, because other files are created before the log. If
// two processes started in an empty directory at once, the slower one would find it half
// initialized.
func Lock(dir string) (io.Closer, error) {
	f, err := os.Open(dir)
	if err != nil {
		return nil, err
	}

	for begin := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		err := syscall.Flock(int(f.Fd()), syscall.LOCK_EX|syscall.LOCK_NB)
		if err == nil {
			return f, nil
		}

		if !errors.Is(err, syscall.EWOULDBLOCK) && !errors.Is(err, syscall.EINTR) {
			// The file system does not support flock, so continue without it. If it supports no
			// locking at all, bbolt reports an error later.
			f.Close()
			return io.NopCloser(nil), nil
		}
		if time.Since(begin) > catalog.LockWait {
			f.Close()
			return nil, fmt.Errorf("%s: %w", dir, ErrLocked)
		}
	}
}

// IsUnlocked reports whether dir is a directory whose [Lock] is known to be free. It does not wait,
// and returns false for a symbolic link or a file system without locks.
func IsUnlocked(dir string) bool {
	f, err := os.OpenFile(dir, os.O_RDONLY|syscall.O_DIRECTORY|syscall.O_NOFOLLOW, 0)
	if err != nil {
		return false
	}
	defer f.Close()

	return syscall.Flock(int(f.Fd()), syscall.LOCK_SH|syscall.LOCK_NB) == nil
}
