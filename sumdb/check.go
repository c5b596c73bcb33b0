package sumdb

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"path"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// AnchorBounds returns the size limits for the two anchors of a tree of n records: first the
// regular anchor, then the older "deep" one. An anchor is the newest committed tree head below its
// limit. Lookups prefer such older heads, because they need fewer partial tiles; see "Anchors" in
// the package comment.
func AnchorBounds(n int64) [2]int64 {
	return [2]int64{n >> anchorBits << anchorBits, n >> deepBits << deepBits}
}

// CheckEdge checks that the stored tiles prove the older tree to be a prefix of the current
// tree. Clients need these tiles to verify the older head. A missing tile is not an error, because
// a head with incomplete tiles is never served.
func CheckEdge(store *TileStore, older, current tlog.Tree) error {
	h := &storeReader{store: store}
	root, err := tlog.TreeHash(older.N, tlog.TileHashReader(current, tileFunc(h.tile)))
	switch {
	case errors.Is(h.err, errTileMissing):
		return nil
	case h.err != nil:
		return h.err
	case err != nil:
		return fmt.Errorf("tiles do not lead to the signed root of %d records: %v: %w", current.N, err, artifact.ErrDamaged)
	case root != older.Hash:
		return fmt.Errorf("tiles do not lead from the head of %d records to that of %d: %w",
			current.N, older.N, artifact.ErrDamaged)
	}
	return nil
}

// Check reads every tile file and yields an error for each bad one. If ctx is cancelled, it yields
// the context's error and stops.
func (s *TileStore) Check(ctx context.Context) iter.Seq[error] {
	return func(yield func(error) bool) {
		err := s.walk(ctx, func(name string) bool {
			err := s.checkFile(name)
			return err == nil || yield(fmt.Errorf("%s: %w", name, err))
		})
		if err != nil {
			yield(err)
		}
	}
}

// walk calls f with the name of every tile file, until f returns false.
func (s *TileStore) walk(ctx context.Context, f func(name string) bool) error {
	if s.root == nil {
		return nil
	}

	return fs.WalkDir(s.root.FS(), "tile", func(name string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) && name == "tile" {
			return fs.SkipAll
		}
		if err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if !d.IsDir() && !f(name) {
			return fs.SkipAll
		}
		return nil
	})
}

func (s *TileStore) checkFile(name string) error {
	t, err := tlog.ParseTilePath(path.Clean(name))
	isTile := err == nil && checkTile(t) == nil
	if !isTile || strings.Contains(name, ".p") || keyOf(t).path() != name {
		return fmt.Errorf("is not a tile: %w", artifact.ErrDamaged)
	}
	_, err = s.read(keyOf(t))
	return err
}

// CheckOffline checks that store has valid copies of all tiles that a new client needs to verify r
// under head. An error that matches [artifact.ErrVerification] or [artifact.ErrDamaged] means that
// stored data is wrong.
func CheckOffline(store *TileStore, head tlog.Tree, r artifact.Record) error {
	if r.ID < 0 || r.ID >= head.N {
		return fmt.Errorf("record id %d of %s is not in the tree of %d records: %w",
			r.ID, r.Database, head.N, artifact.ErrVerification)
	}

	v := &storeReader{store: store}
	proof, err := proveRecord(head, r, tlog.TileHashReader(head, tileFunc(v.tile)))
	switch {
	case v.err != nil:
		return fmt.Errorf("record %d of %s: %w", r.ID, r.Database, v.err)
	case err != nil && !errors.Is(err, artifact.ErrVerification):
		return fmt.Errorf("record %d of %s: tiles do not lead to the signed root of %d records: %v: %w",
			r.ID, r.Database, head.N, err, artifact.ErrVerification)
	case err != nil:
		return err
	}

	if r.TreeSize != head.N {
		r.TreeSize, r.Proof = head.N, proof
	}
	return r.Check(head.Hash)
}

// CheckAllOffline is [CheckOffline] for many records, and returns the error of each. If all are
// valid, it hashes each tile only once. It does not check the proofs that the records carry.
func CheckAllOffline(store *TileStore, head tlog.Tree, records []artifact.Record) []error {
	errs := make([]error, len(records))
	tiles := tlog.TileHashReader(head, tileFunc((&storeReader{store: store}).tile))
	if checkRecords(head, tiles, records, artifact.ErrVerification) == nil {
		return errs
	}

	for i, r := range records {
		errs[i] = CheckOffline(store, head, r)
	}
	return errs
}

// storeReader reads tiles only from a store.
type storeReader struct {
	store *TileStore
	// err is the error from the last read. It lets callers tell a tile that could not be read from
	// one that failed verification.
	err error
}

func (h *storeReader) tile(t tlog.Tile) ([]byte, error) {
	data, err := h.store.Tile(t)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%s %w", t.Path(), errTileMissing)
	} else if err != nil {
		err = fmt.Errorf("%s: %w", t.Path(), err)
	}

	h.err = err
	return data, err
}

// Checker verifies records against one signed head, without a catalog or a store. It is safe for
// concurrent use.
type Checker struct {
	name string
	tree tlog.Tree
	tile func(tlog.Tile) ([]byte, error)
}

// NewChecker verifies a signed head with the given key, and returns a Checker for it. Data from the
// tile function is not trusted.
func NewChecker(key string, signed []byte, tile func(tlog.Tile) ([]byte, error)) (*Checker, error) {
	v, err := note.NewVerifier(key)
	if err != nil {
		return nil, err
	}
	tree, err := artifact.OpenTreeHead(v, signed)
	if err != nil {
		return nil, err
	}
	return &Checker{name: v.Name(), tree: tree, tile: tile}, nil
}

// Record verifies a lookup response for m, and returns its record.
func (c *Checker) Record(m module.Version, lookup []byte) (artifact.Record, error) {
	r, err := offeredRecord(c.name, m, lookup)
	if err != nil {
		return r, err
	}

	var readErr error
	tiles := tileFunc(func(t tlog.Tile) (data []byte, _ error) {
		data, readErr = c.tile(t)
		return data, readErr
	})

	err = checkRecords(c.tree, tlog.TileHashReader(c.tree, tiles), []artifact.Record{r}, artifact.ErrVerification)
	if err != nil && readErr == nil && !errors.Is(err, artifact.ErrVerification) {
		err = fmt.Errorf("%w: %v", errBadTiles, err)
	}
	return r, err
}
