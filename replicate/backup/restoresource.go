package backup

import (
	"bytes"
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
	"modmirror/mirror/store"
	"modmirror/replicate/catalog"
)

// restoreSource reads an untrusted backup. Its first three methods must be called in the order in
// which they are declared.
type restoreSource interface {
	// catalog copies the catalog to a new file at path, without checking its rows.
	catalog(ctx context.Context, path string) error

	// matches compares the manifest of the backup with m, which is computed from the catalog.
	matches(m Manifest) error

	// fill stores every blob that c refers to, and passes each to [copier.finishBlob] once, unless
	// the copier skips it. It returns the backup's manifest. Tiles from archives are unpacked into
	// the work directory, but not yet authenticated.
	fill(ctx context.Context, to *copier, store *store.Store, work string, c *checkedCatalog) (Manifest, error)

	String() string
	Close() error
}

// openRestoreSource opens a backup directory or a tar file. If path is "-", it reads a tar from the
// given reader. For a directory, the name argument selects one of the backups in it.
func openRestoreSource(ctx context.Context, path, name string, in io.Reader, ids Identities) (restoreSource, error) {
	if path == "-" && name != "" {
		return nil, errTarGeneration
	}
	if path == "-" {
		return openTarSource("the standard input", io.NopCloser(in), ids)
	}

	fi, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if fi.IsDir() {
		dir := backupDir{path: path, marker: encryptedMarker}
		if marker, err := readAll(ctx, dir, markerName, maxManifest); err == nil && string(marker) == encryptedMarker {
			return openEncryptedSource(ctx, dir, name, ids)
		}
		return openDirSource(ctx, path, name)
	}

	if name != "" {
		return nil, errTarGeneration
	}
	if !fi.Mode().IsRegular() {
		return nil, fmt.Errorf("it has the type %v, but must be a directory or a file", fi.Mode().Type())
	}
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return openTarSource(path, f, ids)
}

var errTarGeneration = usageError("--generation: a tar is one generation")

// dirSource is a restoreSource that reads one [generation] from an unencrypted backup directory.
type dirSource struct {
	backupDir
	generation
	store *store.Store
}

func openDirSource(ctx context.Context, path, name string) (s *dirSource, err error) {
	s = &dirSource{backupDir: backupDir{path: path, marker: plainMarker}}
	if err := checkMarker(ctx, s, s.marker); errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("not a backup directory: there is no file %s", markerName)
	} else if err != nil {
		return nil, err
	}
	if err := s.refuseLinks(blobsDir, "sumdb"); err != nil {
		return nil, err
	}

	if s.generation, err = chooseGeneration(ctx, s, name); err != nil {
		return nil, err
	}

	s.store, err = store.OpenReadOnly(path)
	return s, err
}

// refuseLinks returns an error if one of the names exists and is not a real directory.
func (d backupDir) refuseLinks(names ...string) error {
	for _, name := range names {
		if fi, err := os.Lstat(filepath.Join(d.path, name)); err == nil && !fi.IsDir() {
			return fmt.Errorf("%q is not a directory, and does not belong in a backup: %w", name, artifact.ErrVerification)
		}
	}
	return nil
}

func (s *dirSource) Close() error { return s.store.Close() }

func (s *dirSource) catalog(ctx context.Context, path string) error {
	return s.copyCatalog(ctx, s.backupDir, path)
}

// copyCatalog copies the catalog of g to a new file at path, and verifies its size and checksum
// against g's manifest.
func (g generation) copyCatalog(ctx context.Context, d files, path string) error {
	name := generationFile(g.name, catalog.Name)
	f, err := d.open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()

	h, want := sha256.New(), g.manifest.Catalog
	n, err := writeCatalog(path, want.Bytes, io.TeeReader(&limitedReader{ctx: ctx, r: f}, h))
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if got := hexOf(h); n != want.Bytes || got != want.SHA256 {
		return fmt.Errorf("%s is damaged: it has %d bytes or more with the SHA-256 %s, and %s says %d with %s: %w",
			name, n, got, manifestName, want.Bytes, want.SHA256, artifact.ErrVerification)
	}
	return nil
}

// writeCatalog copies at most size+1 bytes of r to a new file at path. It checks the disk space
// first, so that a forged backup cannot fill the disk.
func writeCatalog(path string, size int64, r io.Reader) (int64, error) {
	if space, ok := disk.ReadUsage(filepath.Dir(path)); ok && size > 0 && uint64(size) > space.Free {
		return 0, fmt.Errorf("%s free for %s, and the catalog of the backup has %s: %w",
			disk.Size(int64(space.Free)), path, disk.Size(size), artifact.ErrNoSpace)
	}

	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return 0, err
	}
	n, err := io.Copy(f, io.LimitReader(r, size+1))
	return n, errors.Join(err, f.Close())
}

func (g generation) matches(m Manifest) error { return g.manifest.checkAgainst(m) }

// checkAgainst returns an error if m, the manifest stored in a backup, differs from the one that
// the caller has computed from the backup's catalog.
func (m Manifest) checkAgainst(computed Manifest) error {
	// These fields cannot be computed from the catalog, so exclude them from the comparison.
	computed.Made = m.Made
	computed.Version = m.Version
	computed.Node = m.Node

	a, errA := m.encode()
	b, errB := computed.encode()
	if err := errors.Join(errA, errB); err != nil {
		return err
	}

	// In a tar, the manifest is the last file, so the catalog's checksum could not be verified
	// until now.
	got, want := computed.Catalog, m.Catalog
	if got != want && computed.Point == m.Point && computed.Blobs == m.Blobs {
		return fmt.Errorf("%s is damaged: it has %d bytes with the SHA-256 %s, and %s says %d with %s: %w",
			catalog.Name, got.Bytes, got.SHA256, manifestName, want.Bytes, want.SHA256, artifact.ErrVerification)
	}
	if !bytes.Equal(a, b) {
		return fmt.Errorf("%s does not match the catalog: it says entry %d, root %d:%s, %d blobs of %d bytes; "+
			"the catalog has entry %d, root %d:%s, %d blobs of %d bytes: %w", manifestName,
			m.Point.Index, m.Point.Seq, m.Point.Root, m.Blobs.Files, m.Blobs.Bytes,
			computed.Point.Index, computed.Point.Seq, computed.Point.Root, computed.Blobs.Files, computed.Blobs.Bytes,
			artifact.ErrVerification)
	}
	return nil
}

func (s *dirSource) fill(ctx context.Context, to *copier, store *store.Store, _ string,
	c *checkedCatalog) (Manifest, error) {
	to.sources = []blobSource{storeBlobs{Store: s.store, dir: s.path}}
	return s.manifest, to.fillStore(ctx, store, c.blobs)
}
