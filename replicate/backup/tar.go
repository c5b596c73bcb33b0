package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// toFile writes a tar to a temporary file, and renames it to path once it is complete and durable.
func (m *maker) toFile(ctx context.Context, path string, recipients *Recipients) (err error) {
	dir := filepath.Dir(path)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	f, err := os.CreateTemp(dir, "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name()) // fails harmlessly after the rename

	if recipients != nil {
		dir = "" // use os.TempDir, so that no unencrypted data reaches the destination
	}
	if err := errors.Join(m.toTar(ctx, f, dir, recipients), f.Close()); err != nil {
		return err
	}
	return disk.Install(f.Name(), path)
}

// toTar writes a tar to w, encrypted if there are recipients. Its temporary files are below dir,
// or below [os.TempDir] if dir is "".
func (m *maker) toTar(ctx context.Context, w io.Writer, dir string, recipients *Recipients) error {
	if recipients != nil {
		return recipients.encrypt(w, func(w io.Writer) error { return m.toTar(ctx, w, dir, nil) })
	}

	work := workPath(cmp.Or(dir, os.TempDir()))
	return m.withCatalog(ctx, work, func(c *checkedCatalog) error {
		out := bufio.NewWriterSize(w, 1<<20)
		t := tarWriter{Writer: tar.NewWriter(out), made: c.manifest.Made}

		if err := t.addFile(ctx, catalog.Name, filepath.Join(work, catalog.Name)); err != nil {
			return err
		}
		if t.ledger = m.spoolLedger(ctx, work, c, out); t.ledger != nil {
			defer t.ledger.stream.Close()
		}
		if err := m.tarBlobs(ctx, t, work, c.blobs); err != nil {
			return err
		}
		if err := m.collectTiles(ctx, work, c); err != nil {
			return err
		}
		if err := t.addTiles(ctx, work, c.manifest.Databases); err != nil {
			return err
		}

		return errors.Join(t.addManifest(c.manifest), t.Close(), out.Flush())
	})
}

// tarBlobs adds the blobs to t, after verifying each in a temporary store in the work directory.
func (m *maker) tarBlobs(ctx context.Context, t tarWriter, work string, blobs *blobList) (err error) {
	store, err := store.Open(work)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, store.Close()) }()

	m.progress.Stage("blobs", blobs.sum.Files)
	for b, err := range blobs.all() {
		if err != nil {
			return err
		}

		d, err := m.fetch(ctx, store, b.blobUse)
		if err != nil {
			return err
		}
		err = t.add(blobFile(b.ref.Digest), b.ref.Size, io.NewSectionReader(d, 0, b.ref.Size))
		d.Discard()
		if err != nil {
			return err
		}

		m.finishBlob(ctx, b, blobCopied)
	}
	return nil
}

// tarWriter writes the files of a backup to a tar archive.
type tarWriter struct {
	*tar.Writer
	made   time.Time     // when the backup was made; used as every file's modification time
	ledger *ledgerPieces // may be nil
}

func (t tarWriter) add(name string, size int64, r io.Reader) error {
	if t.ledger != nil {
		if err := t.ledger.writeBefore(name); err != nil {
			return fmt.Errorf("write the download history: %w", err)
		}
	}

	h := &tar.Header{Typeflag: tar.TypeReg, Name: name, Size: size, Mode: 0o600, ModTime: t.made.Truncate(time.Second)}
	if err := t.WriteHeader(h); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if _, err := io.Copy(t.Writer, r); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	return t.Flush() // fails if r had too few bytes
}

func (t tarWriter) addManifest(m Manifest) error {
	text, err := m.encode()
	if err != nil {
		return err
	}
	return t.add(manifestName, int64(len(text)), bytes.NewReader(text))
}

// addFile copies the local file at path into the archive under the given name.
func (t tarWriter) addFile(ctx context.Context, name, path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()

	fi, err := f.Stat()
	if err != nil {
		return err
	}
	return t.add(name, fi.Size(), &limitedReader{ctx: ctx, r: f})
}

// addTiles adds the tiles from the work directory, one database at a time, sorted by file name.
func (t tarWriter) addTiles(ctx context.Context, work string, databases []Database) error {
	for _, db := range databases {
		dir := sumdb.TilesDir(work, db.Name)
		err := fs.WalkDir(os.DirFS(dir), "tile", func(name string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			return t.addFile(ctx, tilePrefix(db.Name)+name, filepath.Join(dir, filepath.FromSlash(name)))
		})
		if err != nil && !errors.Is(err, fs.ErrNotExist) { // a database without a head has no tiles
			return err
		}
	}
	return nil
}
