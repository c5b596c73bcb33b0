package setup

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
)

// names returns the names of the files to install, in order. The settings file comes last, so that
// it never refers to a file that is not installed yet.
func (d *directory) names() []string {
	names := append(slices.Collect(maps.Keys(d.files)), d.keys...)
	slices.Sort(names)
	names = slices.DeleteFunc(slices.Compact(names), func(name string) bool { return name == settingsName })
	return append(names, settingsName)
}

// path returns the path at which the named file from the setup directory is installed.
func (m *Machine) path(name string) string {
	if isUnit(name) {
		return filepath.Join(m.Units, name)
	}
	return filepath.Join(m.Etc, name)
}

// isReadAgain reports whether a running node notices by itself that the named file has changed, as
// it does for certificates and credentials.
func (d *directory) isReadAgain(name string) bool {
	file := etcDir + name
	isReadOnce := slices.Contains(d.keys, name) || file == d.config.Bucket.Access.CAFile
	return slices.Contains(d.config.Files(), file) && !isReadOnce
}

// file is a file to install.
type file struct {
	name string // as in the setup directory
	text string
}

// written is a set of files that have been put into /etc/modmirror, and can be taken back.
type written struct {
	tempDir string   // has the file that paths[i] has replaced, if any, as oldFile(i)
	paths   []string // in the order of their installation
}

func (w *written) oldFile(i int) string { return filepath.Join(w.tempDir, fmt.Sprint("old-", i)) }

// writeFiles installs either all of the files or none. They are all written to a temporary
// directory before any is moved into place, so a full disk does not leave a partial installation.
// The caller must call discard on the result.
func (m *Machine) writeFiles(files []file) (_ *written, err error) {
	w := &written{}
	if w.tempDir, err = os.MkdirTemp(m.Etc, ".install-"); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, w.undo())
			w.discard()
		}
	}()

	newFile := func(i int) string { return filepath.Join(w.tempDir, fmt.Sprint("new-", i)) }
	for i, f := range files {
		if err := os.WriteFile(newFile(i), []byte(f.text), 0o600); err != nil {
			return nil, err
		}
		if err := errors.Join(m.setOwner(newFile(i), f.name), disk.SyncFile(newFile(i))); err != nil {
			return nil, err
		}
	}

	for i, f := range files {
		target := m.path(f.name)
		if path.Dir(f.name) == keyDir {
			dir := filepath.Dir(target)
			if err := errors.Join(os.MkdirAll(dir, 0o700), m.setOwner(dir, keyDir)); err != nil {
				return nil, err
			}
		}

		if err := os.Link(target, w.oldFile(i)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return nil, err
		}
		if err := os.Rename(newFile(i), target); err != nil {
			return nil, err
		}
		w.paths = append(w.paths, target)
		if err := disk.SyncDir(filepath.Dir(target)); err != nil {
			return nil, err
		}
	}
	return w, nil
}

// undo puts the replaced files back, and deletes the new ones.
func (w *written) undo() error {
	var errs []error
	for i, target := range slices.Backward(w.paths) {
		err := os.Rename(w.oldFile(i), target)
		if errors.Is(err, fs.ErrNotExist) {
			err = os.Remove(target)
		}
		errs = append(errs, err, disk.SyncDir(filepath.Dir(target)))
	}
	return errors.Join(errs...)
}

// discard deletes the replaced files.
func (w *written) discard() {
	_ = os.RemoveAll(w.tempDir) // only root can read what remains
}

// writeUnits installs systemd units. Their directory may be on another file system than
// /etc/modmirror, so writeFiles cannot.
func (m *Machine) writeUnits(units []file) error {
	for _, unit := range units {
		target := m.path(unit.name)
		if err := errors.Join(disk.Replace(target, []byte(unit.text)), m.setOwner(target, unit.name)); err != nil {
			return err
		}
	}
	return nil
}

// setOwners sets the owner and mode of the directory's files that the machine already has.
func (m *Machine) setOwners(d *directory) error {
	names := d.names()
	if len(d.keys) > 0 {
		names = append(names, keyDir)
	}

	for _, name := range names {
		if _, err := os.Stat(m.path(name)); errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err := m.setOwner(m.path(name), name); err != nil {
			return err
		}
	}
	return nil
}

// setOwner sets the owner and mode of file, regardless of the umask. Both are chosen according to
// the file's name in the setup directory.
func (m *Machine) setOwner(file, name string) error {
	// By default, the service may read the file but not change it.
	uid, gid := os.Geteuid(), m.GID
	mode := fs.FileMode(0o640)

	switch {
	case name == config.TokenName: // systemd reads the token and passes it to the service
		gid, mode = os.Getegid(), 0o600
	case name == recordName:
		gid, mode = os.Getegid(), 0o600
	case isUnit(name):
		gid, mode = os.Getegid(), 0o644
	case name == keyDir:
		// The service must own this directory, because it saves its last signed tree head there.
		uid, mode = m.UID, 0o700
	case path.Dir(name) == keyDir:
		uid, mode = m.UID, 0o600
	}
	return errors.Join(os.Chown(file, uid, gid), os.Chmod(file, mode))
}
