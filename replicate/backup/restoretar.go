package backup

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"golang.org/x/mod/sumdb/tlog"
	"golang.org/x/sync/errgroup"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/units"
	"modmirror/mirror/store"
	"modmirror/replicate/catalog"
	"modmirror/sumdb"
)

// tarSource reads a tar once, from start to end. It accepts only the files that the backup's
// catalog refers to, in the order in which [Make] writes them. It never uses a name from the tar as
// a path on disk.
type tarSource struct {
	name   string
	stream io.Reader
	close  func() error
	tar    *tar.Reader

	isEncrypted bool

	// These fields are set only for a backup that is one tar.
	buffered *bufio.Reader // the same as stream
	ledger   *ledgerCollector
	fileSize int64 // of the current file
}

// openTarSource opens a tar, which may be encrypted. It takes ownership of the reader, and closes
// it on error.
func openTarSource(name string, in io.ReadCloser, ids Identities) (*tarSource, error) {
	plain, isEncrypted, err := ids.decryptIfNeeded(in)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	buffered := bufio.NewReaderSize(plain, maxPiece)
	return &tarSource{name: name, stream: buffered, buffered: buffered, close: in.Close, isEncrypted: isEncrypted}, nil
}

func (s *tarSource) String() string { return s.name }

func (s *tarSource) Close() error { return s.close() }

// next returns the header of the next file. EOF is an error, because callers stop at the manifest,
// which must be the last file.
func (s *tarSource) next() (*tar.Header, error) {
	if s.ledger != nil { // the caller has read the current file to its end
		s.ledger.collect(s.buffered, s.fileSize)
	}

	h, err := s.tar.Next()
	if err == nil {
		s.fileSize = h.Size
	}
	if err == io.EOF {
		return nil, fmt.Errorf("it is truncated: there is no %s at the end: %w", manifestName, artifact.ErrVerification)
	}
	return requireRegularFile(h, err)
}

// requireRegularFile takes the results of [tar.Reader.Next] and returns an error unless the entry
// is a regular file.
func requireRegularFile(h *tar.Header, err error) (*tar.Header, error) {
	if errors.Is(err, artifact.ErrUnavailable) { // a bucket outage does not mean that the tar is damaged
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("it is damaged or truncated: %w: %w", err, artifact.ErrVerification)
	}

	if h.Typeflag != tar.TypeReg || h.Linkname != "" {
		return nil, fmt.Errorf("%q is not a regular file (type %q): %w", h.Name, h.Typeflag, artifact.ErrVerification)
	}
	for key := range h.PAXRecords { // a tiny sparse entry can fill any disk
		if strings.HasPrefix(key, "GNU.sparse.") {
			return nil, fmt.Errorf("%q is a sparse file, which no backup has: %w", h.Name, artifact.ErrVerification)
		}
	}
	return h, nil
}

func (s *tarSource) readError(name string, err error) error {
	if errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("it is truncated in %s: %w", name, artifact.ErrVerification)
	}
	return fmt.Errorf("%s: %w", name, err)
}

func (s *tarSource) catalog(ctx context.Context, path string) error {
	s.tar = tar.NewReader(&limitedReader{ctx: ctx, r: s.stream})
	h, err := s.next()
	if err != nil {
		return err
	}
	if h.Name != catalog.Name {
		return fmt.Errorf("it begins with %q, a backup with %s: %w", h.Name, catalog.Name, artifact.ErrVerification)
	}

	if _, err := writeCatalog(path, h.Size, s.tar); err != nil {
		return s.readError(h.Name, err)
	}
	return nil
}

// matches is meant to compare the backup's manifest with one computed from the catalog. For a tar
// it always returns nil, because the manifest is the last file and has not been read yet.
// [tarSource.fill] does the comparison later.
func (s *tarSource) matches(Manifest) error { return nil }

func (s *tarSource) fill(ctx context.Context, to *copier, store *store.Store, work string,
	c *checkedCatalog) (m Manifest, err error) {
	s.ledger = newLedgerCollector(work)
	in := &tarUnpacker{tarSource: s, copier: to, store: store, checkedCatalog: c}
	err = in.run(ctx, work, func() (err error) {
		m, err = in.unpackFiles()
		return err
	})
	if err == nil {
		err = m.checkAgainst(c.manifest)
	}
	return m, err
}

// tarUnpacker copies the files of a tar into a data directory.
type tarUnpacker struct {
	*tarSource
	ctx            context.Context
	copier         *copier
	store          *store.Store
	checkedCatalog *checkedCatalog
	// commits runs the goroutines that store and verify blobs while the rest of the tar is being
	// read.
	commits    *errgroup.Group
	blobCount  int                         // number of blobs read so far
	unpacked   []bool                      // which blobs have been read, indexed by listedBlob.index
	nextIndex  int                         // index of the blob that must come next
	tileStores map[string]*sumdb.TileStore // temporary tile stores, keyed by tilePrefix
	prevName   string                      // name of the previous file
}

// run prepares for unpacking, calls the given function, and waits until all blobs are durable.
// Tiles go to temporary stores in the work directory, because they are not authenticated yet.
func (in *tarUnpacker) run(ctx context.Context, work string, read func() error) (err error) {
	in.copier.progress.Stage("blobs", in.checkedCatalog.blobs.sum.Files)
	in.unpacked = make([]bool, in.checkedCatalog.blobs.indexLimit())

	in.tileStores = map[string]*sumdb.TileStore{}
	for _, db := range in.checkedCatalog.manifest.Databases {
		tiles, openErr := sumdb.OpenTiles(sumdb.TilesDir(work, db.Name))
		if openErr != nil {
			return openErr
		}
		defer func() { err = errors.Join(err, tiles.Close()) }()
		in.tileStores[tilePrefix(db.Name)] = tiles
	}

	in.commits, in.ctx = errgroup.WithContext(ctx)
	in.commits.SetLimit(in.copier.workers())
	if err := errors.Join(read(), in.commits.Wait()); err != nil {
		return err
	}

	return in.store.SyncPlaced()
}

// unpackFiles unpacks blobs and tiles until it reaches manifest.json, the last file of the tar. It
// returns that manifest.
func (in *tarUnpacker) unpackFiles() (m Manifest, err error) {
	for {
		h, err := in.next()
		if err != nil {
			return m, err
		}

		switch {
		case in.ctx.Err() != nil:
			return m, context.Cause(in.ctx)
		case h.Name == manifestName:
			return in.readManifest(h)
		case strings.HasPrefix(h.Name, "blobs/"):
			err = in.unpackBlob(h)
		default:
			err = in.unpackTile(h)
		}
		if err != nil {
			return m, err
		}
		in.prevName = h.Name
	}
}

// unpackBlob copies a blob from the tar. Blobs must appear in digest order, with none missing.
func (in *tarUnpacker) unpackBlob(h *tar.Header) error {
	b, found, err := in.findBlob(h)
	switch {
	case err != nil:
		return err
	case !found:
		return fmt.Errorf("%q does not belong in this backup: no module version in it has such a file: %w",
			h.Name, artifact.ErrVerification)
	case b.index != in.nextIndex:
		return fmt.Errorf("%s (%s) is out of order, or an earlier file is missing: %w",
			h.Name, b, artifact.ErrVerification)
	}

	in.blobCount++
	in.nextIndex += len(b.uses)
	return in.commit(h, b)
}

// findBlob parses the digest from a tar entry's name and looks it up among the blobs that the
// catalog refers to.
func (in *tarUnpacker) findBlob(h *tar.Header) (b listedBlob, found bool, err error) {
	d, err := parseBlobFile(h.Name)
	if err != nil {
		return b, false, err
	}
	return in.checkedCatalog.blobs.find(d)
}

// commit reads the current tar entry, verifies it against b's digest, and adds it to the blob store
// in the background.
func (in *tarUnpacker) commit(h *tar.Header, b listedBlob) error {
	draft, err := newDraft(in.store, b.ref, in.tar, artifact.ErrVerification)
	if err != nil {
		return in.readError(fmt.Sprintf("%s (%s)", h.Name, b), err)
	}

	in.unpacked[b.index] = true
	in.commits.Go(func() error {
		if err := draft.Place(); err != nil {
			return err
		}
		in.copier.finishBlob(in.ctx, b, blobCopied)
		return nil
	})
	return nil
}

// tilePrefixOf returns the [tilePrefix] in the name of a tile, and "" for other names.
func tilePrefixOf(name string) string { return name[:strings.Index(name, "/tile/")+1] }

// unpackTile copies a tile. The tiles of a database must come in the order of their names.
func (in *tarUnpacker) unpackTile(h *tar.Header) error {
	prefix := tilePrefixOf(h.Name)
	store := in.tileStores[prefix]
	isOutOfOrder := h.Name <= in.prevName && strings.HasPrefix(in.prevName, prefix)
	if prefix == "" || store == nil || isOutOfOrder {
		return fmt.Errorf("%q does not belong in this backup, or is out of order: %w", h.Name, artifact.ErrVerification)
	}

	b, err := io.ReadAll(io.LimitReader(in.tar, sumdb.MaxTileFile+1))
	if err != nil {
		return in.readError(h.Name, err)
	}
	t, data, err := sumdb.ParseTileFile(h.Name[len(prefix):], b)
	if err != nil {
		return fmt.Errorf("%s: %w", h.Name, err)
	}
	return store.Put([]tlog.Tile{t}, [][]byte{data})
}

// readManifest reads the manifest, which must be the last file.
func (in *tarUnpacker) readManifest(h *tar.Header) (m Manifest, err error) {
	b, err := io.ReadAll(io.LimitReader(in.tar, maxManifest+1))
	if err != nil {
		return m, in.readError(h.Name, err)
	}
	if m, err = parseManifest(b); err != nil {
		return m, err
	}

	for b, err := range in.checkedCatalog.blobs.all() {
		if err != nil {
			return m, err
		}
		if !in.unpacked[b.index] {
			return m, fmt.Errorf("%s missing; the first is %s (%s): %w",
				units.Count(in.checkedCatalog.blobs.sum.Files-in.blobCount, "blob"),
				blobFile(b.ref.Digest), b, artifact.ErrVerification)
		}
	}

	if h, err := in.tar.Next(); err == nil {
		return m, fmt.Errorf("%q does not belong in this backup: %s is the last: %w",
			h.Name, manifestName, artifact.ErrVerification)
	} else if err != io.EOF {
		return m, fmt.Errorf("it is damaged after its last file: %w: %w", err, artifact.ErrVerification)
	}
	return m, in.checkEnd()
}

// checkEnd returns an error if anything but zero bytes follows the end of the tar.
func (in *tarUnpacker) checkEnd() error {
	buf := make([]byte, bufferSize)
	for {
		n, err := in.stream.Read(buf)
		if len(bytes.Trim(buf[:n], "\x00")) > 0 {
			return fmt.Errorf("there is data after its end: %w", artifact.ErrVerification)
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
