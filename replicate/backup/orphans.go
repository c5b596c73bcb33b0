package backup

import (
	"context"
	"errors"
	"io/fs"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
)

// findOrphans collects the zips that a later catalog may have left in its bucket, in blobs/ or in the
// trash, and that the restored catalog does not mention.
func (f *lossFinder) findOrphans(ctx context.Context, later *replicate.Catalog) error {
	address, err := later.BucketAddress(ctx)
	if err != nil {
		return err
	}
	if address == "" {
		return nil
	}

	for z, err := range later.Retention().Stored(ctx) {
		if err == nil {
			err = f.addOrphan(ctx, z.Module, z.Ref)
		}
		if err != nil {
			return err
		}
	}
	for z, err := range later.Retention().Dropped(ctx) {
		if err == nil {
			err = f.addOrphan(ctx, z.Module, z.Ref)
		}
		if err != nil {
			return err
		}
	}

	earlier, err := later.Retention().OrphanedZips(ctx)
	f.orphans = append(f.orphans, earlier...)
	return err
}

func (f *lossFinder) addOrphan(ctx context.Context, mv module.Version, zip artifact.Ref) error {
	m, err := f.restored.Manifest(ctx, mv)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	_, isDropped, err := f.restored.Retention().LastDrop(ctx, mv)
	if m.Zip != zip && !isDropped {
		f.orphans = append(f.orphans, catalog.OrphanedZip{Module: mv, Digest: zip.Digest})
	}
	return err
}
