package backup

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// IsNodeDir reports whether path has the files of a node, however damaged.
func IsNodeDir(path string) bool {
	has := func(name string) bool {
		_, err := os.Lstat(filepath.Join(path, name))
		return err == nil
	}
	isGeneration := has(manifestName) // a backup has a catalog too
	return !isGeneration && (has(catalog.Name) || has("node.json") && has("raft"))
}

// OpenNodeContents opens the data of a stopped node, and changes nothing there. The catalog is not
// checked in advance, so that damage fails only the versions that it affects. Temporary files go
// into the work directory.
func OpenNodeContents(ctx context.Context, dir, work string) (*Contents, error) {
	c := &Contents{}
	if err := c.openNode(ctx, dir, work); err != nil {
		return nil, errors.Join(err, c.Close())
	}
	return c, nil
}

func (c *Contents) openNode(ctx context.Context, dir, work string) error {
	applied, err := replicate.OpenCatalog(dir)
	if err != nil {
		return explainUnopened(dir, err)
	}
	c.catalog, c.opened = applied, append(c.opened, applied)
	if err := applied.Read(ctx, catalog.Tx.CheckConfig); errors.Is(err, catalog.ErrNewer) {
		return explainUnopened(dir, err)
	}

	// The node may have acknowledged an upload that is only in its Raft log.
	last, err := applied.AtLastEntry(filepath.Join(work, catalog.Name))
	if err != nil {
		c.Unread = append(c.Unread, fmt.Errorf("the node's last changes cannot be read: %w", err))
	} else if last != applied {
		c.catalog, c.opened = last, append(c.opened, last)
	}

	if c.blobs, err = store.OpenReadOnly(replicate.BlobDir(dir)); err != nil {
		return err
	}
	c.opened = append(c.opened, c.blobs)
	c.placed, _ = PlacedIn(ctx, applied.Reader, c.blobs) // after an error, each absent zip is named as missing
	return nil
}

// explainUnopened adds the remedy to the error of a catalog that cannot be opened.
func explainUnopened(dir string, err error) error {
	switch {
	case errors.Is(err, replicate.ErrLocked):
		return fmt.Errorf("a node runs on %s: stop it, or import a backup of it; "+
			"after a restore, the old data is in its subdirectory %sTIME", dir, asidePrefix)
	case errors.Is(err, catalog.ErrNewer):
		return fmt.Errorf("a later release wrote the catalog in %s: run the import with that release", dir)
	case errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%w; run the import as root", err)
	case errors.Is(err, replicate.ErrRestoring):
		return err
	}
	return fmt.Errorf("no version can be read without the catalog: %w; import another node's directory or a backup, "+
		"and keep %s until you have all uploads again, because their zips may be intact there", catalog.Printable(err), dir)
}
