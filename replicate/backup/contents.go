package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/progress"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// IsDir reports whether path is a directory of backups, encrypted or not.
func IsDir(path string) bool {
	_, err := os.Stat(filepath.Join(path, markerName))
	return err == nil
}

// Contents gives access to the module versions of a stopped node, or in the newest catalog snapshot
// of a backup, so that they can be imported into another cluster.
type Contents struct {
	// Unread has an error for each unreadable part of a node's data that may have further versions.
	Unread []error

	catalog *replicate.Catalog
	blobs   *store.Store
	placed  Placed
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
	checked, err := openChecked(ctx, file, &progress.Bar{})
	if err != nil {
		return err
	}
	c.catalog, c.opened = checked.Catalog, append(c.opened, checked)
	if err := src.matches(checked.manifest); err != nil {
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
	_, err = src.fill(ctx, &copier{progress: &progress.Bar{}}, c.blobs, work, checked)
	return err
}

// Salvage returns the reader of the versions.
func (c *Contents) Salvage() catalog.Salvage { return c.catalog.Salvage() }

// Provenance returns who uploaded a version. It is zero if the version came from another source.
func (c *Contents) Provenance(ctx context.Context, mv module.Version) (artifact.Provenance, error) {
	return c.catalog.Provenance(ctx, mv)
}

// IsOnlyInBucket reports whether the zip of m is absent because the node has left it to its bucket.
func (c *Contents) IsOnlyInBucket(ctx context.Context, m artifact.Manifest) bool {
	return c.placed.MayLack(ctx, m, artifact.Zip) && !c.blobs.Has(m.Zip)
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
	f, err := c.blobs.OpenContext(ctx, ref)
	return f, withUnprovenHint(c.blobs, err)
}

// Close closes the files. The caller removes the work directory.
func (c *Contents) Close() (err error) {
	for _, o := range c.opened {
		err = errors.Join(err, o.Close())
	}
	return err
}
