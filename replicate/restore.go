package replicate

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

// A restore creates a new cluster from a copy of a catalog. All committed data is kept, and the
// Merkle tree is unchanged. The old members and their votes are discarded. The cluster gets a new
// id, so that nodes of the old cluster cannot connect to it. It begins with one voter, and other
// nodes join with empty data directories.
//
// [NoteRestore] first writes a marker file, which blocks every other use of the directory.
// [Refound] removes it last, when the log, the catalog and node.json are durable. So a node never
// starts from a restore that a crash has interrupted.

// RestoringName is the name of the file that marks an incomplete restore.
const RestoringName = "restoring.json"

// ErrRestoring means that a restore into the data directory is incomplete.
var ErrRestoring = errors.New("a restore into this directory was interrupted: run modmirror restore again, with the same arguments")

// checkNotRestoring returns an error that matches [ErrRestoring] if a restore into dir is
// incomplete.
func checkNotRestoring(dir string) error {
	restoring, err := exists(filepath.Join(dir, RestoringName))
	if err != nil {
		return err
	}
	if restoring {
		return fmt.Errorf("%s: %w", dir, ErrRestoring)
	}
	return nil
}

// RestoreNote returns the JSON that [NoteRestore] saved in dir, or nil if no restore is in
// progress.
func RestoreNote(dir string) (json.RawMessage, error) {
	b, err := os.ReadFile(filepath.Join(dir, RestoringName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	return b, err
}

// NoteRestore marks dir as being restored, so that no node can use it until [Refound] succeeds. It
// saves the note as JSON in the marker file, replacing any earlier one. [RestoreNote] reads it
// back.
func NoteRestore(dir string, note any) error {
	return disk.ReplaceJSON(filepath.Join(dir, RestoringName), note)
}

// Refound completes a restore that [NoteRestore] began, and makes dir the first node of a new
// cluster. It moves the catalog at path into dir and adds the audit rows. The caller must have
// verified that catalog, which must be on the same file system. Files left by an interrupted
// Refound are deleted.
func Refound(dir, path string, audit ...catalog.Audit) (Identity, error) {
	if have, err := exists(filepath.Join(dir, RestoringName)); err != nil || !have {
		return Identity{}, errors.Join(err, fmt.Errorf("%s: no restore was begun", dir))
	}

	for _, name := range []string{"node.json", databasesName, catalog.Name, logDir("")} {
		if err := os.RemoveAll(filepath.Join(dir, name)); err != nil {
			return Identity{}, err
		}
	}
	if err := syncDir(dir); err != nil {
		return Identity{}, err
	}

	id := identity{Node: rand.Text(), Cluster: rand.Text(), State: stateFounded}
	index, term, err := catalog.Refound(path, id.Node, id.Cluster, audit)
	if err != nil {
		return Identity{}, err
	}

	if err := makeDir(logDir(dir)); err != nil {
		return Identity{}, err
	}
	writeLog := func(tmp string) error { return createRestoredLog(tmp, id, index, term) }
	if err := disk.Create(logPath(dir), writeLog); err != nil {
		return Identity{}, err
	}

	if err := errors.Join(disk.SyncFile(path), os.Rename(path, catalog.Path(dir))); err != nil {
		return Identity{}, err
	}
	if err := disk.ReplaceJSON(identityPath(dir), id); err != nil {
		return Identity{}, err
	}
	if err := disk.ChownTree(dir); err != nil {
		return Identity{}, err
	}

	if err := os.Remove(filepath.Join(dir, RestoringName)); err != nil {
		return Identity{}, err
	}
	return Identity{Node: id.Node, Cluster: id.Cluster}, syncDir(dir)
}

// Repeat commits commands that repeat the changes of another history. [catalog.Repeat] does the same
// for a catalog that is being restored.
func (p *Proposer) Repeat(ctx context.Context, commands []catalog.Command) error {
	for _, c := range commands {
		if err := p.commit(ctx, c); err != nil && !catalog.IsMoot(err) {
			return err
		}
	}
	return nil
}

// createRestoredLog creates an empty Raft log for a restored catalog. The log looks as if a
// snapshot had just been installed at the given index, so raft continues from there.
func createRestoredLog(path string, id identity, index, term uint64) error {
	store, err := newLog(path, logOptions())
	if err != nil {
		return err
	}
	return errors.Join(
		store.Set(keyNode, []byte(id.Node)),
		store.SetUint64(raftadapter.KeyCurrentTerm, term),
		store.SetUint64(keyInstalled, index),
		store.Close(),
	)
}
