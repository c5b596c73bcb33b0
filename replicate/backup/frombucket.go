package backup

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"sync"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/replicate/backup/continuous"
	"modmirror/sumdb"
)

// continuousMarker is the result of readMarker for a continuous backup, whose marker object has
// another name.
const continuousMarker = ""

// readMarker identifies the kind of backup in d by the content of its marker file. It returns
// plainMarker, encryptedMarker or continuousMarker.
func (d bucketDir) readMarker(ctx context.Context) (string, error) {
	isContinuous, err := continuous.Exists(ctx, d.store)
	if err != nil {
		return "", err
	}
	if isContinuous {
		return continuousMarker, nil
	}

	err = checkMarker(ctx, d, plainMarker)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", errors.New("there is no backup below this prefix: " +
			"name the address of serve --bucket, or the one that modmirror backup wrote to")
	case errors.Is(err, ErrUsage): // checkMarker found the marker of an encrypted backup
		return encryptedMarker, nil
	default:
		return plainMarker, err
	}
}

// openBucketSource opens a backup of any kind in o.Bucket. It never writes to the bucket.
func openBucketSource(ctx context.Context, o RestoreOptions) (restoreSource, error) {
	d := bucketDir{store: o.Bucket}
	marker, err := d.readMarker(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case marker == continuousMarker && o.Generation != "":
		return nil, usageError("--generation: a continuous backup has no generations; choose a point in time with --at")
	case marker == continuousMarker:
		return &continuousSource{bucketDir: d, at: o.At, openOther: o.OpenBucket}, nil
	case !o.At.IsZero():
		return nil, errAtNeedsContinuous
	case marker == encryptedMarker:
		return openEncryptedSource(ctx, d, o.Generation, o.Identities)
	}

	g, err := chooseGeneration(ctx, d, o.Generation)
	if err != nil || o.Generation != "" {
		return &bucketSource{bucketDir: d, generation: g}, err
	}

	unfinished, err := d.unfinished(ctx)
	for _, name := range unfinished {
		if name > g.name {
			fmt.Fprintf(o.Log, "warning: the newer generation %q has no %s: its backup has not finished, or the object is lost\n",
				name, manifestName)
		}
	}
	return &bucketSource{bucketDir: d, generation: g}, err
}

var errAtNeedsContinuous = usageError("--at is for the continuous backup of serve --bucket: " +
	"choose a generation of this backup with --generation, see --list")

// bucketSource reads one unencrypted backup (a [generation]) from a bucket, for a restore.
type bucketSource struct {
	bucketDir
	generation
}

func (s *bucketSource) Close() error { return nil }

func (s *bucketSource) catalog(ctx context.Context, path string) error {
	return s.copyCatalog(ctx, s.bucketDir, path)
}

func (s *bucketSource) fill(ctx context.Context, to *copier, store *store.Store, _ string,
	c *checkedCatalog) (Manifest, error) {
	to.sources = []blobSource{s.bucketDir}
	return s.manifest, to.fillStore(ctx, store, c.blobs)
}

// bucketTiles is a [sumdb.Source] that reads one checksum database's tiles from a bucket.
type bucketTiles struct {
	dir       bucketDir
	database  string
	errByPath sync.Map // caches errors by tile path, since many records may need the same missing tile
}

func (s *bucketTiles) String() string { return s.dir.String() + "/" + tilePrefix(s.database) }

func (s *bucketTiles) Get(ctx context.Context, path string, _ int64) ([]byte, error) {
	if err, known := s.errByPath.Load(path); known {
		return nil, err.(error)
	}

	b, err := s.read(ctx, path)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, artifact.ErrDamaged) {
		s.errByPath.Store(path, err)
	}
	return b, err
}

// read returns the hashes in a tile. The bucket stores only the most complete version of each tile,
// so a request for a partial tile is answered with a prefix of that object.
func (s *bucketTiles) read(ctx context.Context, path string) ([]byte, error) {
	t, err := tlog.ParseTilePath(strings.TrimPrefix(path, "/"))
	if err != nil {
		return nil, err
	}

	name := tlog.Tile{H: t.H, L: t.L, N: t.N, W: 1 << t.H}.Path()
	file, err := readAll(ctx, s.dir, tilePrefix(s.database)+name, sumdb.MaxTileFile)
	if err != nil {
		return nil, err
	}
	stored, hashes, err := sumdb.ParseTileFile(name, file)
	if err != nil {
		return nil, err
	}

	if stored.W < t.W {
		return nil, fmt.Errorf("it has only %d hashes: %w", stored.W, fs.ErrNotExist)
	}
	return hashes[:t.W*tlog.HashSize], nil
}
