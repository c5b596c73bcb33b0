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

// missingFiles returns the files from the setup directory that are not installed yet. It fails if
// installing one would overwrite a file that the operator has created or edited.
func (m *Machine) missingFiles(d *directory) (missing []string, err error) {
	for _, name := range d.names() {
		file := m.path(name)
		info, err := os.Lstat(file)
		if errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, name)
			continue
		} else if err != nil {
			return nil, err
		}

		have, err := readText(file)
		switch isText := err == nil && info.Mode().IsRegular(); {
		case isText && have == d.files[name]:
		case isText && name == settingsName && d.onlyAddsMachines(have): // installJoin updates it later
		case isText && have == m.Template && name == settingsName:
			missing = append(missing, name)
		default:
			return nil, fmt.Errorf("%s exists and differs from %s, so nothing is changed. "+
				"If the machine's file is right, make the same change in the directory. "+
				"To replace it, move it away and run this command again", file, d.file(name))
		}
	}
	return missing, nil
}

// writeFiles installs the missing files, and sets the owner and mode of new and existing ones. New
// files are all written to a temporary directory before any is moved into place, so a full disk
// does not leave a partial installation.
func (m *Machine) writeFiles(d *directory, missing []string) error {
	drafts, err := os.MkdirTemp(m.Etc, ".install-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(drafts)

	draft := func(name string) string { return filepath.Join(drafts, fmt.Sprint(slices.Index(missing, name))) }
	for _, name := range d.names() {
		file := m.path(name)
		if slices.Contains(missing, name) {
			file = draft(name)
			if err := errors.Join(os.WriteFile(file, []byte(d.files[name]), 0o600), disk.SyncFile(file)); err != nil {
				return err
			}
		}
		if err := m.setOwner(file, name); err != nil {
			return err
		}
	}

	if len(d.keys) > 0 {
		dir := filepath.Join(m.Etc, keyDir)
		if err := errors.Join(os.MkdirAll(dir, 0o700), m.setOwner(dir, keyDir)); err != nil {
			return err
		}
	}

	for _, name := range missing {
		file := m.path(name)
		// Put the file in place with a hard link. Unlike a rename, a link cannot overwrite a file
		// that someone has created in the meantime.
		place := os.Link
		switch {
		case name == settingsName:
			place = os.Rename
		case isUnit(name):
			// Write unit files directly. A hard link could fail, because the unit directory may be on
			// another file system.
			place = func(_, file string) error {
				return errors.Join(disk.Replace(file, []byte(d.files[name])), m.setOwner(file, name))
			}
		}
		if err := errors.Join(place(draft(name), file), disk.SyncDir(filepath.Dir(file))); err != nil {
			return err
		}
	}
	return nil
}

// setOwner sets the owner and mode of file, regardless of the umask. Both are chosen according to
// the file's name in the setup directory.
func (m *Machine) setOwner(file, name string) error {
	uid, gid, mode := os.Geteuid(), m.GID, fs.FileMode(0o640) // by default, read-only for the service
	switch {
	case name == config.TokenName: // systemd reads the token and passes it to the service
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
