package backup

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/mirror/store/bucket"
	"modmirror/replicate/backup/continuous"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// toBucket writes a new backup generation under the bucket prefix s, encrypted if recipients is not
// nil. The local disk holds the catalog, the tiles, and the files that are being uploaded.
func (m *maker) toBucket(ctx context.Context, s bucket.Store, keep int, recipients *Recipients) error {
	marker := plainMarker
	if recipients != nil {
		marker = encryptedMarker
	}
	d := bucketDir{store: s, temp: workPath(os.TempDir())}
	// Check before locking, to avoid writing a lock object among unrelated data.
	if _, err := d.checkPrefix(ctx, m, marker); err != nil {
		return err
	}

	return withLock(ctx, s, func(ctx context.Context, lock *bucketLock) error {
		d.lock = lock
		empty, err := d.checkPrefix(ctx, m, marker) // check again: another backup may have run in between
		if empty {
			err = d.replace(ctx, markerName, []byte(marker))
		}
		if err != nil {
			return err
		}

		if recipients != nil {
			return m.writeEncrypted(ctx, d, d.temp, keep, recipients)
		}
		if err := d.removeUnfinished(ctx); err != nil {
			return err
		}
		return m.withCatalog(ctx, d.temp, func(c *checkedCatalog) error { return m.writeDir(ctx, d, d.temp, c, keep) })
	})
}

// sharedBucketWarning returns a warning if the address of this backup and that of the cluster's
// continuous backup (live) have the same bucket name, and "" otherwise.
func sharedBucketWarning(backup, live string) string {
	if !bucket.SameBucket(backup, live) {
		return ""
	}
	return "the continuous backup " + live + " is in a bucket of the same name, and one mistake can delete both"
}

// doctorProbe is the name of the test object that [bucket.CheckConditional] leaves behind.
const doctorProbe = "conditional-write-probe"

// checkPrefix returns an error unless the prefix is empty, or its marker file has the given
// content.
func (d bucketDir) checkPrefix(ctx context.Context, m *maker, marker string) (empty bool, err error) {
	live, err := continuous.Exists(ctx, d.store)
	if err != nil {
		return false, err
	}
	if live {
		return false, usageError("%s is the continuous backup of a cluster (serve --bucket), "+
			"and a copy there would be lost with it: name another bucket", d)
	}

	err = checkMarker(ctx, d, marker)
	if errors.Is(err, bucket.ErrArchived) && d.hasLayoutOf(ctx, marker) {
		return false, m.skipIfArchived(markerName, err)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	for o, err := range d.store.List(ctx, "", "") {
		if err != nil {
			return false, err
		}
		isFolder := o.Name == ""
		isOurs := lockName.MatchString(o.Name) || o.Name == doctorProbe
		if !isFolder && !isOurs && !isHidden(o.Name) {
			return false, usageError("%s is not empty and is not a backup: name an empty prefix", d)
		}
	}
	return true, nil
}

// removeUnfinished removes the catalogs that an interrupted backup left without a manifest.
func (d bucketDir) removeUnfinished(ctx context.Context) error {
	names, err := d.unfinished(ctx)
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := d.remove(ctx, generationFile(name, catalog.Name)); err != nil {
			return err
		}
	}
	return nil
}

func (d bucketDir) fill(ctx context.Context, m *maker, c *checkedCatalog) (err error) {
	sizes, err := d.blobSizes(ctx, blobsDir, c.blobs)
	if err != nil {
		return err
	}
	drafts, err := store.Open(d.temp)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, drafts.Close()) }()

	target := &bucketTarget{copier: &m.copier, dir: d, sizes: sizes, drafts: drafts}
	if err := m.copyAll(ctx, target, c.blobs); err != nil {
		return err
	}

	if err := m.collectTiles(ctx, d.temp, c); err != nil {
		return err
	}
	for _, db := range c.manifest.Databases {
		if db.Size == 0 {
			continue
		}
		if err := d.putTiles(ctx, m, db.Name); err != nil {
			return err
		}
	}
	return nil
}

// bucketTarget adapts a bucket to [blobTarget].
type bucketTarget struct {
	copier *copier
	dir    bucketDir
	sizes  []int64      // each blob's size in the bucket, noObject or archivedObject, by listedBlob.index
	drafts *store.Store // holds each blob between its check and its upload

	keepsArchived atomic.Bool // the server has refused to overwrite an archived blob
}

func (t *bucketTarget) has(ctx context.Context, b listedBlob) (found bool, damage, err error) {
	size := t.sizes[b.index]
	switch size {
	case noObject:
		return false, nil, nil
	case archivedObject:
		return true, bucket.ErrArchived, nil
	}

	if t.copier.verify || size != b.ref.Size {
		damage, err = t.copier.checkFile(ctx, t.dir, blobFile(b.ref.Digest), sumOfRef(b.ref))
	}
	return true, damage, err
}

func (t *bucketTarget) put(ctx context.Context, b listedBlob) error {
	isArchived := t.sizes[b.index] == archivedObject
	if isArchived && t.keepsArchived.Load() {
		return bucket.ErrArchived
	}

	draft, err := t.copier.fetch(ctx, t.drafts, b.blobUse)
	if err != nil && isArchived { // the archived copy may be the last one
		return bucket.ErrArchived
	}
	if err != nil {
		return err
	}
	defer draft.Discard()

	name := blobFile(b.ref.Digest)
	err = t.dir.put(ctx, name, io.NewSectionReader(draft, 0, b.ref.Size), sumOfRef(b.ref))
	if errors.Is(err, bucket.ErrArchived) {
		t.keepsArchived.Store(true)
	}
	// Delete a corrupted upload. The next backup may compare only sizes, and would then keep it.
	if errors.Is(err, artifact.ErrDamaged) {
		err = errors.Join(err, t.dir.remove(ctx, name))
	}
	return err
}

// putTiles uploads the collected tiles that are missing from the bucket or differ in size.
// Overwriting is safe because hashes are only ever appended to a tile, so the new tiles also work
// for all earlier backups in the bucket.
func (d bucketDir) putTiles(ctx context.Context, m *maker, database string) error {
	prefix, dir := tilePrefix(database), sumdb.TilesDir(d.temp, database)
	sizes := map[string]int64{}
	for o, err := range d.listDir(ctx, prefix+"tile") {
		if err != nil {
			return err
		}
		if !o.Archived {
			sizes["tile/"+o.Name] = o.Size
		}
	}

	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(maxCopies)
	err := fs.WalkDir(os.DirFS(dir), "tile", func(name string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		g.Go(func() error { return d.putTile(ctx, m, prefix+name, filepath.Join(dir, name), sizes[name]) })
		return nil
	})
	return errors.Join(err, g.Wait())
}

// putTile uploads a tile file, unless the bucket already has it. The size argument is the existing
// object's size, or 0 if there is none.
func (d bucketDir) putTile(ctx context.Context, m *maker, name, file string, size int64) error {
	sum, err := sumOf(ctx, file)
	if err != nil {
		return err
	}
	if size == sum.Bytes {
		if !m.verify {
			return nil
		}
		damage, err := m.checkFile(ctx, d, name, sum)
		if damage == nil {
			return err
		}
		m.reportDamage("%s was damaged in the backup, and is replaced: %v", name, damage)
	}

	// If we lost the lock, another backup may have written a version of this tile with more hashes,
	// which we must not overwrite.
	if err := d.lock.check(ctx); err != nil {
		return err
	}
	return m.skipIfArchived(name, d.putFile(ctx, name, file, sum))
}

func (d bucketDir) publish(ctx context.Context, stagingDir string, m Manifest) (string, error) {
	text, err := m.encode()
	if err != nil {
		return "", err
	}

	name := m.Made.Format(nameTimeFormat)
	err = d.putFile(ctx, generationFile(name, catalog.Name), filepath.Join(stagingDir, catalog.Name), m.Catalog)
	if err != nil {
		return "", err
	}
	return name, d.replace(ctx, generationFile(name, manifestName), text)
}

// removeGeneration deletes a generation's manifest and catalog. The manifest goes first, so that a
// restore never finds a manifest without its catalog.
func (d bucketDir) removeGeneration(ctx context.Context, name string) error {
	if err := d.remove(ctx, generationFile(name, manifestName)); err != nil {
		return err
	}
	return d.remove(ctx, generationFile(name, catalog.Name))
}
