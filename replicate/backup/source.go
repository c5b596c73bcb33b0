package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path/filepath"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
	"modmirror/replicate"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// Source provides the data for a backup, from running nodes or from a stopped node's directory.
type Source struct {
	Stale    string // if not empty, why the catalog may lack committed changes
	Fallback string // if not empty, why the catalog comes from a node other than the chosen one
	// Ledger writes the download history, as a stream of package ledger. It may be nil. Its error matches
	// [artifact.ErrPolicy] if the node keeps no history.
	Ledger func(context.Context, io.Writer) error

	name string // describes the source in messages
	node string // id of the node
	// catalog writes a copy of the node's catalog to the given path.
	catalog func(ctx context.Context, path string) error
	blobs   []blobSource // in order of preference
	tiles   func(database string) ([]sumdb.Source, error)
	closers []func() error
	bucket  blobSource // fallback for blobs that are only in the bucket; nil for a stopped node
}

// Close closes the stores that the source has opened.
func (s *Source) Close() (err error) {
	for _, closeStore := range slices.Backward(s.closers) {
		err = errors.Join(err, closeStore())
	}
	return err
}

// blobSource provides blobs without verifying them. The copier verifies each blob as it copies it.
type blobSource interface {
	String() string
	Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error)
}

// Node is a running node of the cluster.
type Node interface {
	// String returns the name and the address: "node a at host:port".
	String() string

	// Catalog streams the node's catalog, in the format of [replicate.Catalog.Send].
	Catalog(ctx context.Context) (io.ReadCloser, error)

	// Blob streams the node's copy of the blob ref. It need not verify the contents.
	Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error)

	// BucketBlob is like Blob, but the node falls back to its bucket if it has no local copy.
	BucketBlob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error)

	// Tiles returns the node's tiles of a checksum database.
	Tiles(database string) sumdb.Source
}

// FromStopped returns the source for a backup of the stopped node in dir, whose catalog is cat.
func FromStopped(ctx context.Context, dir string, cat *replicate.Catalog) (*Source, error) {
	st, err := cat.Status(ctx)
	if err != nil {
		return nil, err
	}

	s := &Source{name: "the stopped node in " + dir, node: st.ID, Ledger: stoppedLedger(dir, st.ID)}
	s.catalog = func(ctx context.Context, path string) error {
		r, w := io.Pipe()
		go func() { _ = w.CloseWithError(cat.Send(ctx, w)) }()
		defer r.Close()
		return catalog.Receive(path, r, maxCatalog)
	}
	s.tiles = func(database string) ([]sumdb.Source, error) { return s.localTiles(dir, database) }
	return s, s.addLocalBlobs(dir)
}

// FromRunning returns a source that backs up nodes[0], whose ID is given. The other nodes supply
// any blobs and tiles that are missing or damaged there. If dir is not empty, it is the data
// directory of nodes[0], which is read directly for speed.
func FromRunning(id string, nodes []Node, dir string) (*Source, error) {
	s := &Source{name: nodes[0].String(), node: id}
	s.catalog = func(ctx context.Context, path string) error { return receiveFrom(ctx, nodes[0], path) }

	if dir != "" {
		if err := s.addLocalBlobs(dir); err != nil {
			return nil, err
		}
	}
	for _, n := range nodes {
		s.blobs = append(s.blobs, n)
	}
	s.bucket = nodeBucket{nodes[0]}

	s.tiles = func(database string) (all []sumdb.Source, err error) {
		if dir != "" {
			if all, err = s.localTiles(dir, database); err != nil {
				return nil, err
			}
		}
		for _, n := range nodes {
			all = append(all, n.Tiles(database))
		}
		return all, nil
	}
	return s, nil
}

// nodeBucket reads blobs from the cluster's bucket through a node. With --cache-size, some zips
// exist only there.
type nodeBucket struct{ node Node }

func (b nodeBucket) String() string { return "the bucket of " + b.node.String() }

func (b nodeBucket) Blob(ctx context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	return b.node.BucketBlob(ctx, ref)
}

// maxCatalog is the size of the largest file that bbolt can read, in bytes.
const maxCatalog = 1 << 46

// receiveFrom downloads the catalog of n and writes it to path.
func receiveFrom(ctx context.Context, n Node, path string) error {
	body, err := n.Catalog(ctx)
	if err == nil {
		defer body.Close()
		err = catalog.Receive(path, body, maxCatalog)
	}
	if err != nil {
		return fmt.Errorf("the catalog of %s: %w", n, err)
	}
	return nil
}

// addLocalBlobs adds the store of a data directory to the sources of blobs.
func (s *Source) addLocalBlobs(dir string) error {
	store, err := store.OpenReadOnly(dir)
	if err != nil {
		return err
	}
	s.closers = append(s.closers, store.Close)
	s.blobs = append(s.blobs, storeBlobs{Store: store, dir: dir})
	return nil
}

// localTiles returns the tiles of a checksum database in a data directory.
func (s *Source) localTiles(dir, database string) ([]sumdb.Source, error) {
	tiles, err := sumdb.OpenTilesReadOnly(sumdb.TilesDir(dir, database))
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, tiles.Close)
	return []sumdb.Source{tiles.Source(sumdb.TilesDir(dir, database))}, nil
}

// storeBlobs adapts the blob store of a data directory or a backup to [blobSource].
type storeBlobs struct {
	*store.Store
	dir string
}

func (s storeBlobs) String() string { return filepath.Join(s.dir, "blobs") }

func (s storeBlobs) Blob(_ context.Context, ref artifact.Ref) (io.ReadCloser, error) {
	f, err := s.OpenUnchecked(ref)
	if err != nil {
		return nil, withUnprovenHint(s.Store, err) // avoid a non-nil interface that holds a nil *os.File
	}
	return f, nil
}

// withUnprovenHint adds a hint to a "not found" error if the blob may be in the unproven/
// directory, where earlier releases kept blobs that had not been verified.
func withUnprovenHint(s *store.Store, err error) error {
	if errors.Is(err, fs.ErrNotExist) && s.HasUnproven() {
		return fmt.Errorf("%w; it may be in unproven/: start the mirror, which checks these blobs first", err)
	}
	return err
}
