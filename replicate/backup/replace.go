package backup

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// This file prepares the data directory for a restore. With --replace, an existing mirror is not
// deleted, but "moved aside" into a subdirectory such as replaced-20260102T030405.000Z. A progress
// file, called the note, lets an interrupted restore resume.

// restoreNote is the progress file of a restore. A node refuses to start while its data directory
// contains this file. After an interruption, the next restore continues from it.
type restoreNote struct {
	Aside     string          `json:"aside,omitempty"` // subdirectory to which the existing mirror is moved
	Moved     bool            `json:"moved,omitempty"` // the move has finished
	Heads     []Database      `json:"heads,omitempty"` // tree heads of the replaced mirror
	Forks     []artifact.Fork `json:"forks,omitempty"` // unacknowledged forks of the replaced mirror
	ReadError string          `json:"blind,omitempty"` // why Heads and Forks could not be read
}

const (
	asidePrefix = "replaced-"
	resetPrefix = "old-node-" // see [replicate.Reset]
	workPrefix  = ".restore-"
)

// loadNote reads the progress file of an interrupted restore, or else prepares a new one without
// writing it.
func (r *restore) loadNote(ctx context.Context) (note restoreNote, err error) {
	earlier, err := replicate.RestoreNote(r.Dir)
	if err != nil {
		return note, err
	}
	if earlier != nil {
		err := json.Unmarshal(earlier, &note)
		isValid := strings.HasPrefix(note.Aside, asidePrefix) && filepath.Base(note.Aside) == note.Aside
		if err == nil && note.Aside != "" && !isValid {
			err = fmt.Errorf("%q", note.Aside)
		}
		if err != nil {
			return note, fmt.Errorf("%s has an unfinished restore whose progress file is damaged: %w; "+
				"restore into another directory", r.Dir, err)
		}
		return note, nil
	}

	// Files left behind by a crash do not count when deciding whether the directory is empty.
	empty, err := isEmptyDir(r.Dir, func(name string) bool {
		return staysInPlace(name) || strings.HasPrefix(name, replicate.RestoringName+".")
	})
	if err != nil || empty {
		return note, err
	}
	if !r.Replace {
		return note, usageError("--data-dir %s is not empty: name another directory, "+
			"or pass --replace to move its files aside", r.Dir)
	}

	inside, err := r.wouldMoveBackup()
	if err != nil {
		return note, err
	}
	if inside {
		return note, usageError("--data-dir %s holds the backup %s, which would be moved aside while it is read: "+
			"move the backup elsewhere first", r.Dir, r.From)
	}

	if !isDataDir(r.Dir) && r.Reason == "" {
		return note, usageError("--data-dir %s has other files than those of a mirror: name another directory, "+
			"or move them aside with --force-older-head --reason TEXT", r.Dir)
	}

	note.Aside = asidePrefix + time.Now().UTC().Format(nameTimeFormat)
	note.Heads, note.Forks, err = headsIn(ctx, r.Dir)
	if errors.Is(err, replicate.ErrLocked) {
		return note, fmt.Errorf("--data-dir %s: a mirror runs on this directory; stop it first", r.Dir)
	}
	if err != nil {
		note.ReadError = err.Error()
	}
	return note, nil
}

// isDataDir reports whether dir has the files of a mirror, however damaged. A mistyped --data-dir
// must not move the files of another program.
func isDataDir(dir string) bool {
	return slices.ContainsFunc([]string{catalog.Name, "node.json", "raft", blobsDir}, func(name string) bool {
		_, err := os.Lstat(filepath.Join(dir, name))
		return err == nil
	})
}

// wouldMoveBackup reports whether the backup itself lies inside Dir, where it would be moved along
// with the existing mirror.
func (r *restore) wouldMoveBackup() (bool, error) {
	if r.From == "-" || r.Bucket != nil {
		return false, nil
	}

	path, err := realPath(r.From)
	if err != nil {
		return false, err
	}
	dir, err := realPath(r.Dir)
	if err != nil {
		return false, err
	}

	rel, err := filepath.Rel(dir, path)
	if err != nil || !filepath.IsLocal(rel) {
		return false, nil // the backup is outside the data directory
	}
	first, _, _ := strings.Cut(filepath.ToSlash(rel), "/")
	return !staysInPlace(first), nil
}

// realPath resolves the symbolic links in path, and makes it absolute.
func realPath(path string) (string, error) {
	resolved, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "", err
	}
	return filepath.Abs(resolved)
}

// staysInPlace reports whether a restore leaves this entry of a data directory where it is.
func staysInPlace(name string) bool {
	return name == replicate.RestoringName || name == "lost+found" ||
		strings.HasPrefix(name, workPrefix) || strings.HasPrefix(name, asidePrefix)
}

// createNote writes the progress file into an empty data directory, before any other file. If the
// directory holds a mirror, moveAside writes the file later, once the backup's catalog has been
// verified.
func (r *restore) createNote(note restoreNote) error {
	if r.hasNote() || note.Aside != "" {
		return nil
	}
	r.createdNote = true
	return replicate.NoteRestore(r.Dir, note)
}

// removeCreatedNote undoes createNote.
func (r *restore) removeCreatedNote() error {
	if !r.createdNote {
		return nil
	}
	return errors.Join(os.Remove(filepath.Join(r.Dir, replicate.RestoringName)), disk.SyncDir(r.Dir))
}

// workDir creates a temporary directory inside the data directory. It first removes any temporary
// directories left behind by interrupted restores.
func (r *restore) workDir() (string, error) {
	if err := removeMatches(filepath.Join(r.Dir, workPrefix+"*")); err != nil {
		return "", err
	}
	return os.MkdirTemp(r.Dir, workPrefix)
}

func (r *restore) hasNote() bool {
	note, err := replicate.RestoreNote(r.Dir)
	return err == nil && note != nil
}

// moveAside writes the progress file and moves the existing mirror into a subdirectory. From then
// on, no node can start in the directory until a restore completes.
func (r *restore) moveAside(note restoreNote) error {
	if !r.hasNote() {
		if err := replicate.NoteRestore(r.Dir, note); err != nil {
			return err
		}
	}
	if note.Aside == "" {
		return nil
	}

	aside := filepath.Join(r.Dir, note.Aside)
	r.report.Replaced = aside
	if note.Moved {
		return nil
	}

	if err := os.MkdirAll(aside, 0o700); err != nil {
		return err
	}
	entries, err := os.ReadDir(r.Dir)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if staysInPlace(e.Name()) {
			continue
		}
		if err := os.Rename(filepath.Join(r.Dir, e.Name()), filepath.Join(aside, e.Name())); err != nil {
			return err
		}
	}
	if err := errors.Join(disk.SyncDir(aside), disk.SyncDir(r.Dir)); err != nil {
		return err
	}

	note.Moved = true
	return replicate.NoteRestore(r.Dir, note)
}
