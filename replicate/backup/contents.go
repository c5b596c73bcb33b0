package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"os"
	"path/filepath"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/store"
	"modmirror/replicate/catalog"
)

// IsDir reports whether path is a directory of backups, encrypted or not.
func IsDir(path string) bool {
	_, err := os.Stat(filepath.Join(path, markerName))
	return err == nil
}

// Contents gives access to the module versions in the newest catalog snapshot of a backup, so that
// they can be imported into another cluster.
type Contents struct {
	catalog *checkedCatalog
	blobs   *store.Store
	opened  []io.Closer
}

// OpenContents opens the backup at path. It copies the catalog into the work directory, which must
// be empty. A tar or an encrypted backup is unpacked there as well.
func OpenContents(ctx context.Context, path, work string, ids Identities) (*Contents, error) {
	c := &Contents{}
	if err := c.open(ctx, path, work, ids); err != nil {
		return nil, errors.Join(fmt.Errorf("read %s as a backup: %w", path, err), c.Close())
	}
	return c, nil
}

func (c *Contents) open(ctx context.Context, path, work string, ids Identities) error {
	const newestGeneration = ""
	emptyStdin := strings.NewReader("")
	src, err := openRestoreSource(ctx, path, newestGeneration, emptyStdin, ids)
	if err != nil {
		return err
	}
	c.opened = append(c.opened, src)

	file := filepath.Join(work, catalog.Name)
	if err := src.catalog(ctx, file); err != nil {
		return err
	}
	if c.catalog, err = openChecked(ctx, file, &progress.Bar{}); err != nil {
		return err
	}
	c.opened = append(c.opened, c.catalog)
	if err := src.matches(c.catalog.manifest); err != nil {
		return err
	}

	if dir, ok := src.(*dirSource); ok {
		c.blobs = dir.store
		return nil
	}

	if c.blobs, err = store.Open(work); err != nil {
		return err
	}
	c.opened = append(c.opened, c.blobs)
	_, err = src.fill(ctx, &copier{progress: &progress.Bar{}}, c.blobs, work, c.catalog)
	return err
}

// Manifests yields the manifest of each version in the backup. It stops after the first error.
func (c *Contents) Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error] {
	return c.catalog.Manifests(ctx)
}

// Read returns the contents of an .info or go.mod file.
func (c *Contents) Read(ctx context.Context, ref artifact.Ref) ([]byte, error) {
	if ref.Size <= artifact.MaxInline {
		return c.catalog.Inline(ctx, ref.Digest)
	}

	f, err := c.Open(ctx, ref)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return io.ReadAll(io.LimitReader(f, artifact.MaxMod+1))
}

// Open opens a blob, after checking its digest.
func (c *Contents) Open(ctx context.Context, ref artifact.Ref) (*os.File, error) {
	return c.blobs.OpenContext(ctx, ref)
}

// Close closes the backup. The caller removes the work directory.
func (c *Contents) Close() (err error) {
	for _, o := range c.opened {
		err = errors.Join(err, o.Close())
	}
	return err
}
