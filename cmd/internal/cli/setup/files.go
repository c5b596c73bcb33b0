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
	"modmirror/mirror/base/printable"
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
	var conflicts []error
	for _, name := range d.names() {
		file := m.path(name)
		info, err := os.Lstat(file)
		if errors.Is(err, fs.ErrNotExist) {
			missing = append(missing, name)
			continue
		} else if err != nil {
			return nil, err
		}

		contents, err := readText(file)
		isText := err == nil && info.Mode().IsRegular()
		isSettings := isText && name == settingsName
		switch {
		case isText && contents == d.files[name]:
			continue
		case isSettings && d.onlyAddsMachines(contents):
			continue // installJoin adds the new machines to this file later
		case isSettings && contents == m.Template:
			missing = append(missing, name)
		default:
			conflicts = append(conflicts, fmt.Errorf("%s exists and differs from %s, so nothing was changed. "+
				"If the machine's file is right, make the same change in the directory. %s",
				file, d.file(name), m.howToReplace(d, name)))
		}
	}
	return missing, errors.Join(conflicts...)
}

// howToReplace tells the operator how to make the machine use the setup directory's version of a
// file. Install cannot know which version is right: certbot, for one, renews only the machine's.
func (m *Machine) howToReplace(d *directory, name string) string {
	const withRestart = "run systemctl stop modmirror, move the file away, and run this command again"

	switch {
	case name == config.TokenName:
		return "Nodes with different tokens refuse each other: see docs/cluster.md#change-the-cluster-token"
	case slices.Contains(d.keys, name):
		return "Clients depend on this key, so a new key needs another file and name: " +
			"see docs/checksum-database.md#move-to-a-second-key"
	case name == settingsName:
		return "Otherwise make the change in the machine's file, and run modmirror reload. Or " + withRestart
	case isUnit(name):
		return "To replace it, move it away and run this command again"
	case d.isReadAgain(name):
		return fmt.Sprintf("To replace it without a restart, run: install -m 640 -g %s %s %s",
			config.Service, printable.Shell(d.file(name)), printable.Shell(m.path(name)))
	}
	return "To replace it, " + withRestart
}

// isReadAgain reports whether a running node notices by itself that the named file has changed, as
// it does for certificates and credentials.
func (d *directory) isReadAgain(name string) bool {
	file := etcDir + name
	isReadOnce := slices.Contains(d.keys, name) || file == d.config.Bucket.Access.CAFile
	return slices.Contains(d.config.Files(), file) && !isReadOnce
}

// writeFiles installs the missing files, and sets the owner and mode of new and existing ones. New
// files are all written to a temporary directory before any is moved into place, so a full disk
// does not leave a partial installation.
func (m *Machine) writeFiles(d *directory, missing []string) error {
	tempDir, err := os.MkdirTemp(m.Etc, ".install-")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tempDir)

	tempPath := func(name string) string { return filepath.Join(tempDir, fmt.Sprint(slices.Index(missing, name))) }
	for _, name := range d.names() {
		file := m.path(name)
		if slices.Contains(missing, name) {
			file = tempPath(name)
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
		installErr := m.installFile(d, name, tempPath(name))
		syncErr := disk.SyncDir(filepath.Dir(m.path(name)))
		if err := errors.Join(installErr, syncErr); err != nil {
			return err
		}
	}
	return nil
}

// installFile puts the named file at its final path, given a temporary copy in tempFile. The caller
// must fsync the destination directory.
func (m *Machine) installFile(d *directory, name, tempFile string) error {
	file := m.path(name)
	switch {
	case name == settingsName:
		return os.Rename(tempFile, file)
	case isUnit(name):
		// Write unit files directly. A hard link could fail, because the unit directory may be on
		// another file system.
		return errors.Join(disk.Replace(file, []byte(d.files[name])), m.setOwner(file, name))
	default:
		// Unlike a rename, a hard link cannot overwrite a file that was created in the meantime.
		return os.Link(tempFile, file)
	}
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
