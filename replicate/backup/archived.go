package backup

import (
	"context"
	"errors"
	"io/fs"
	"slices"

	"modmirror/mirror/store/bucket"
)

// A lifecycle rule can move any file of a backup to an offline tier, where Azure refuses to overwrite
// it. Deleting it first would risk the only copy. So the backup goes on, and names the file.

// skipIfArchived records a file for [Report.Archived] if err says so. It returns any other error.
func (c *copier) skipIfArchived(name string, err error) error {
	if !errors.Is(err, bucket.ErrArchived) {
		return err
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	c.archived = append(c.archived, name)
	return nil
}

// readableGenerations is like [listGenerations], but skips archived manifests. It needs the newest
// one, which shows whose backups the directory holds.
func (m *maker) readableGenerations(ctx context.Context, d files) ([]generation, error) {
	names, err := d.generationNames(ctx)
	if err != nil {
		return nil, err
	}

	return readGenerations(ctx, d, names, func(name string, err error) error {
		if name == slices.Max(names) {
			return err
		}
		return m.skipIfArchived(generationFile(name, manifestName), err)
	})
}

// hasLayoutOf stands in for an archived marker: only an encrypted backup has an index.
func (d bucketDir) hasLayoutOf(ctx context.Context, marker string) bool {
	_, err := d.size(ctx, indexName)
	if marker == encryptedMarker {
		return err == nil
	}
	return errors.Is(err, fs.ErrNotExist)
}
