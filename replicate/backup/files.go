package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
)

// files abstracts a backup directory on disk ([backupDir]) or in a bucket ([bucketDir]). Names are
// slash-separated. An error that matches [artifact.ErrUnavailable] indicates an outage, not a
// problem with the file.
type files interface {
	String() string
	open(ctx context.Context, name string) (io.ReadCloser, error)
	size(ctx context.Context, name string) (int64, error)

	// entries returns the base names of a directory's entries.
	entries(ctx context.Context, dir string) ([]string, error)

	// generationNames returns the generations of an unencrypted backup that were completed.
	generationNames(ctx context.Context) ([]string, error)

	// create writes a new file, while replace may overwrite an existing one. Both are atomic and
	// durable.
	create(ctx context.Context, name string, write func(io.Writer) error) (Sum, error)
	replace(ctx context.Context, name string, data []byte) error
	remove(ctx context.Context, name string) error
}

// readAll reads at most limit+1 bytes of a file.
func readAll(ctx context.Context, d files, name string, limit int64) ([]byte, error) {
	f, err := d.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, limit+1))
}

// checkSum verifies a file's size and SHA-256. On a mismatch, the error matches
// [artifact.ErrDamaged].
func (c *copier) checkSum(ctx context.Context, d files, name string, want Sum) error {
	f, err := d.open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()

	h := sha256.New()
	n, err := io.Copy(h, &limitedReader{ctx, io.LimitReader(f, want.Bytes+1), c.limit})
	if got := hexOf(h); err == nil && (n != want.Bytes || got != want.SHA256) {
		err = fmt.Errorf("it has %d bytes with the SHA-256 %s, want %s: %w", n, got, want.SHA256, artifact.ErrDamaged)
	}
	return err
}

// checkFile checks that a file exists and has the expected size and, with --verify, checksum. It
// needs no decryption key. The first result describes what is wrong with the file. The second is
// set if the check itself could not run.
func (c *copier) checkFile(ctx context.Context, d files, name string, want Sum) (damage, err error) {
	size, damage := d.size(ctx, name)
	if damage == nil && size != want.Bytes {
		damage = fmt.Errorf("it has %d bytes, want %d: %w", size, want.Bytes, artifact.ErrDamaged)
	}
	if damage == nil && c.verify && c.checkSum(ctx, d, name, want) != nil {
		// A damaged generation gets deleted, so read again to rule out a transient error.
		damage = c.checkSum(ctx, d, name, want)
	}

	switch {
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case errors.Is(damage, artifact.ErrUnavailable):
		return nil, damage
	}
	return damage, nil
}

// checkMark returns an error unless d's marker file has the expected content.
func checkMark(ctx context.Context, d files, mark string) error {
	b, err := readAll(ctx, d, backupMark, maxManifest)
	switch {
	case err != nil || string(b) == mark:
		return err
	case string(b) == backupMarkText || string(b) == encryptedMarkText:
		return usageError("%s cannot hold both encrypted and unencrypted backups: "+
			"name another directory, or use --recipient as before", d)
	}
	return fmt.Errorf("%s/%s is in the format %.100q, which this version of modmirror does not know: %w",
		d, backupMark, b, artifact.ErrRefused)
}

func (d backupDir) String() string { return d.path }

func (d backupDir) open(_ context.Context, name string) (io.ReadCloser, error) {
	f, err := openRegular(d.path, name)
	if err != nil {
		return nil, err // avoid returning a non-nil interface that holds a nil *os.File
	}
	return f, nil
}

func (d backupDir) size(_ context.Context, name string) (int64, error) {
	fi, err := os.Lstat(filepath.Join(d.path, name))
	if err != nil {
		return 0, err
	}
	if !fi.Mode().IsRegular() {
		return 0, fmt.Errorf("it is %v, want a file: %w", fi.Mode(), artifact.ErrDamaged)
	}
	return fi.Size(), nil
}

func (d backupDir) entries(_ context.Context, dir string) (names []string, err error) {
	all, err := fs.ReadDir(os.DirFS(d.path), dir)
	for _, e := range all {
		names = append(names, e.Name())
	}
	return names, err
}

func (d backupDir) create(ctx context.Context, name string, write func(io.Writer) error) (Sum, error) {
	path := filepath.Join(d.path, name)
	err := disk.Create(path, func(tmp string) error {
		f, err := os.OpenFile(tmp, os.O_WRONLY|os.O_TRUNC, 0o600)
		if err != nil {
			return err
		}
		return errors.Join(write(f), f.Close())
	})
	if err != nil {
		return Sum{}, err
	}
	return sumOf(ctx, path)
}

func (d backupDir) replace(_ context.Context, name string, data []byte) error {
	return disk.Replace(filepath.Join(d.path, name), data)
}

func (d backupDir) remove(_ context.Context, name string) error {
	return os.Remove(filepath.Join(d.path, name))
}
