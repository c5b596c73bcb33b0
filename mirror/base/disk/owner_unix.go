//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// The mirror runs as its own user, but operators run commands as root. Files that a command
// creates in the data directory must go to the directory's owner, or the mirror's next start
// fails.

// owner returns the user and group that own dir. The boolean result is true only if this process
// runs as root and dir belongs to another user.
func owner(dir string) (uid, gid int, other bool, err error) {
	if os.Geteuid() != 0 {
		return 0, 0, false, nil
	}

	info, err := os.Stat(dir)
	if err != nil {
		return 0, 0, false, err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Uid == 0 {
		return 0, 0, false, nil
	}
	return int(st.Uid), int(st.Gid), true, nil
}

// giveFile changes the owner of a newly created file to match its directory, if we run as root.
func giveFile(path string) error {
	uid, gid, other, err := owner(filepath.Dir(path))
	if err != nil || !other {
		return err
	}
	return give(path, uid, gid)
}

// give changes the owner of a file. It ignores permission errors: where root may not chown, as in
// many containers, the mirror runs as root too.
func give(path string, uid, gid int) error {
	err := os.Lchown(path, uid, gid)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// GiveTree transfers the root-owned files below dir to the owner of dir. It skips files with
// several hard links, because an attacker may have linked a root-owned file from elsewhere.
func GiveTree(dir string) error {
	// systemd makes /var/lib/modmirror a symbolic link, which WalkDir would not follow.
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	uid, gid, other, err := owner(dir)
	if err != nil || !other {
		return err
	}

	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}

		st, ok := info.Sys().(*syscall.Stat_t)
		if !ok || st.Uid != 0 {
			return nil
		}
		if !d.IsDir() && st.Nlink > 1 {
			return nil
		}
		return give(path, uid, gid)
	})
}
