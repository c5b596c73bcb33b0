//go:build darwin || dragonfly || freebsd || linux || netbsd || openbsd

package disk

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// The mirror runs as its own user, but operators run commands as root. When a command creates a
// file in the data directory, it must chown the file to the directory's owner. Otherwise the mirror
// could not open the file, and would fail to start.

// fileOwner is the user and the group that own a file.
type fileOwner struct{ uid, gid int }

// ownerForNewFiles returns the owner of dir, if this process runs as root and dir belongs to
// another user. Otherwise it returns nil, which means that new files in dir can keep their owner.
func ownerForNewFiles(dir string) (*fileOwner, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}

	info, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok || st.Uid == 0 {
		return nil, nil
	}
	return &fileOwner{uid: int(st.Uid), gid: int(st.Gid)}, nil
}

// inheritOwner changes the owner of a new file to match its directory, if we run as root.
func inheritOwner(path string) error {
	owner, err := ownerForNewFiles(filepath.Dir(path))
	if err != nil || owner == nil {
		return err
	}
	return chown(path, owner.uid, owner.gid)
}

// chown changes the owner of a file, and returns nil if the system does not permit or support that.
// This happens in many containers, where the mirror also runs as root and can open the file anyway.
func chown(path string, uid, gid int) error {
	err := os.Lchown(path, uid, gid)
	if errors.Is(err, fs.ErrPermission) || errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	return err
}

// ChownTree transfers the root-owned files below dir to the owner of dir. It skips files with
// several hard links, because an attacker may have linked a root-owned file from elsewhere.
func ChownTree(dir string) error {
	// systemd makes /var/lib/modmirror a symbolic link, which WalkDir would not follow.
	dir, err := filepath.EvalSymlinks(dir)
	if err != nil {
		return err
	}
	owner, err := ownerForNewFiles(dir)
	if err != nil || owner == nil {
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
		return chown(path, owner.uid, owner.gid)
	})
}
