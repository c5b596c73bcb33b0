package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/ledger"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
)

// A backup has the download history as one stream of package ledger. In a directory or a bucket, that
// is a file outside the generations, which each backup replaces. For a tar, see tarledger.go.
//
// A history that is damaged or unavailable causes a warning, and fails neither backup nor restore.

const (
	ledgerFile          = "ledger.gz"
	encryptedLedgerFile = ledgerFile + ".age"
)

// errNoLedger means that the mirror has no download history.
var errNoLedger = errors.New("there is no download history")

// stoppedLedger returns the value of [Source.Ledger] for a stopped node.
func stoppedLedger(dataDir, node string) func(context.Context, io.Writer) error {
	dir := filepath.Join(dataDir, ledgerDir)
	if _, err := os.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return func(ctx context.Context, w io.Writer) error { return ledger.WriteStopped(ctx, w, dir, node) }
}

// copyLedger writes the source's history to w, and checks it on the way.
func (m *maker) copyLedger(ctx context.Context, w io.Writer, c *checkedCatalog) error {
	if m.source.Ledger == nil {
		return errNoLedger
	}
	m.progress.Stage("download history", unknownTotal)

	stream, sender := io.Pipe()
	defer stream.Close()
	go func() { _ = sender.CloseWithError(m.source.Ledger(ctx, sender)) }()

	coverage, err := ledger.CheckStream(ctx, io.TeeReader(&limitedReader{ctx: ctx, r: stream, limit: m.limit}, w))
	if isDisabled := errors.Is(err, artifact.ErrPolicy); isDisabled {
		return errNoLedger
	}
	if err != nil {
		return err
	}
	return m.reportOutdatedNodes(ctx, coverage, c)
}

// reportOutdatedNodes warns of the members whose newest rows the history lacks.
func (m *maker) reportOutdatedNodes(ctx context.Context, coverage ledger.Coverage, c *checkedCatalog) error {
	return c.Read(ctx, func(tx catalog.Tx) error {
		members, _ := tx.Members()
		for _, server := range members.Servers {
			id := string(server.ID)
			node, _, err := tx.Peer(id)
			if err != nil {
				return err
			}

			name := cmp.Or(node.Name, id) // a new member may not have registered yet
			switch until := coverage.Copied[id].Until; {
			case slices.Contains(coverage.Nodes, id):
			case until.IsZero():
				m.warnOfLedger("the backup lacks the download history of node %s", name)
			case coverage.Newest().Sub(until) > time.Minute:
				m.warnOfLedger("the backup has the download history of node %s only up to %s", name, formatMoment(until))
			}
		}
		return nil
	})
}

func (m *maker) warnOfLedger(format string, args ...any) {
	m.report.LedgerWarnings = append(m.report.LedgerWarnings, printable.Text(fmt.Sprintf(format, args...)))
}

// replaceLedger writes the history to a directory or a bucket, encrypted unless to is nil. After an
// error, that of the last backup stays.
func (m *maker) replaceLedger(ctx context.Context, d files, c *checkedCatalog, to *Recipients) {
	name, write := ledgerFile, func(w io.Writer) error { return m.copyLedger(ctx, w, c) }
	if to != nil {
		plain := write
		name, write = encryptedLedgerFile, func(w io.Writer) error { return to.encrypt(w, plain) }
	}
	if m.source.Ledger == nil {
		return
	}

	err := overwrite(ctx, d, name, write)
	if errors.Is(err, errNoLedger) {
		if _, err = d.size(ctx, name); errors.Is(err, fs.ErrNotExist) {
			return
		}
		err = d.remove(ctx, name)
	}
	if err != nil {
		m.warnOfLedger("the download history is not backed up: %v", err)
	}
}

// overwrite is like files.create, but replaces an existing file.
func overwrite(ctx context.Context, d files, name string, write func(io.Writer) error) error {
	dir, isLocal := d.(backupDir)
	if !isLocal {
		_, err := d.create(ctx, name, write) // an upload replaces the object
		return err
	}

	tmp := name + disk.TempMark + "new"
	if _, err := dir.create(ctx, tmp, write); err != nil {
		return err
	}
	return disk.Install(filepath.Join(dir.path, tmp), filepath.Join(dir.path, name))
}

// restoreLedger leaves the backup's history in the data directory, where the node reads it at its
// start. A drill only checks it.
func (r *restore) restoreLedger(ctx context.Context, src restoreSource, work string) {
	r.copier.progress.Stage("download history", unknownTotal)
	path := filepath.Join(work, ledgerFile)
	err := fetchLedger(ctx, src, path)
	if errors.Is(err, errNoLedger) {
		return
	}

	coverage, checkErr := checkLedger(ctx, path)
	if err == nil {
		err = checkErr
	}
	r.report.LedgerUntil = coverage.Newest()

	if !r.isDrill && !errors.Is(checkErr, fs.ErrNotExist) { // damage leaves the rows before it
		to := ledger.RestoredFile(filepath.Join(r.Dir, ledgerDir), time.Now())
		err = errors.Join(err, disk.MakeDir(filepath.Dir(to), disk.SyncDir), disk.Install(path, to))
	}
	if err != nil {
		r.report.Warnings = append(r.report.Warnings,
			printable.Line(fmt.Sprintf("the download history is not completely restored: %v", err)))
	}
}

func checkLedger(ctx context.Context, path string) (ledger.Coverage, error) {
	f, err := openRegular(filepath.Dir(path), filepath.Base(path))
	if err != nil {
		return ledger.Coverage{}, err
	}
	defer f.Close()
	return ledger.CheckStream(ctx, f)
}

// fetchLedger writes the history of a backup to a new file at path.
func fetchLedger(ctx context.Context, src restoreSource, path string) error {
	var write func(io.Writer) error
	switch s := src.(type) {
	case *tarSource:
		return s.ledger.result() // fill has written the file
	case *continuousSource:
		write = func(w io.Writer) error { return continuous.ReadLedger(ctx, s.store, s.span.Last, w) }
	case *encryptedSource:
		write = func(w io.Writer) error { return copyOut(ctx, w, s.dir, encryptedLedgerFile, s.ids) }
	case files:
		write = func(w io.Writer) error { return copyOut(ctx, w, s, ledgerFile, nil) }
	}

	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	err = write(f)
	if size, _ := f.Seek(0, io.SeekCurrent); size == 0 && errors.Is(err, fs.ErrNotExist) {
		err = errNoLedger
	}
	return errors.Join(err, f.Close())
}

// copyOut copies a file of a backup to w. It decrypts the file, unless ids is empty.
func copyOut(ctx context.Context, w io.Writer, d files, name string, ids Identities) error {
	f, err := d.open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()

	plain := io.Reader(f)
	if len(ids) > 0 {
		if plain, err = ids.decrypt(f); err != nil {
			return err
		}
	}
	_, err = io.Copy(w, &limitedReader{ctx: ctx, r: plain})
	return err
}
