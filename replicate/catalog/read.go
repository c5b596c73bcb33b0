package catalog

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math"
	"sync"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Read is like [Reader.View], with extra checks for data that will be served. It fails if ctx is
// done or the catalog has diverged. If the catalog is known to be damaged, it turns
// [fs.ErrNotExist] into [artifact.ErrDamaged], since the row may have been lost.
func (c *Reader) Read(ctx context.Context, f func(s Tx) error) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := c.diverged.Load(); err != nil {
		return *err
	}

	err := c.View(f)
	if errors.Is(err, fs.ErrNotExist) && c.damage.err() != nil {
		// Do not quote the damage: it may name a private module.
		return fmt.Errorf("%v, but the catalog is damaged, as the log of this node says: %w", err, artifact.ErrDamaged)
	}
	return err
}

// Manifest returns the committed manifest of m. An error matches [fs.ErrNotExist] if there is
// none, and [ErrForeignDatabase] if this node does not accept its record.
func (c *Reader) Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error) {
	var row manifestRow
	err := c.Read(ctx, func(s Tx) (err error) {
		var ok bool
		row, ok, err = s.manifest(moduleKey(m))
		if err == nil && !ok {
			err = fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
		}
		if err == nil {
			if err = s.Accepts(c.accepted, row.Record.Database); err != nil {
				err = fmt.Errorf("record of %s: %w", m, err)
			}
		}
		return err
	})
	return row.Manifest, err
}

// Knows reports whether every artifact in p is already published, and returns the version's current
// manifest. It returns an error if p is invalid, but does not verify p's checksum record.
func (c *DB) Knows(ctx context.Context, p artifact.Publication) (have artifact.Manifest, known bool, err error) {
	if err := checkManifest(p.Manifest); err != nil {
		return artifact.Manifest{}, false, err
	}

	have, err = c.Manifest(ctx, p.Manifest.Module)
	if err == nil {
		if merged, err := have.Merge(p.Manifest); err == nil && sameParts(merged, have) {
			return have, true, nil
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return artifact.Manifest{}, false, err
	}

	lookup := func(d artifact.Digest) ([]byte, bool, error) {
		data, err := c.Inline(ctx, d)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, false, nil
		}
		return data, err == nil, err
	}
	bad, err := checkParts(p, lookup)
	return have, false, errors.Join(bad, err)
}

// Inline returns the content of a .info or go.mod file that is stored in the catalog itself. If the
// file is unknown or is stored as a blob, the error matches [fs.ErrNotExist].
func (c *Reader) Inline(ctx context.Context, d artifact.Digest) (data []byte, err error) {
	err = c.Read(ctx, func(s Tx) error {
		row, ok, err := s.inline(d)
		if err == nil && !ok {
			err = fmt.Errorf("inline bytes %v: %w", d, fs.ErrNotExist)
		}
		data = append([]byte{}, row.data...)
		return err
	})
	if err != nil {
		return nil, err
	}
	return data, nil
}

// Versions returns the committed versions of a module path, in any order. The list may be empty.
func (c *Reader) Versions(ctx context.Context, path string) ([]string, error) {
	return c.versions(ctx, path, math.MaxInt, anyVersion)
}

// FirstVersion returns the first version that [Reader.Versions] would return, or "", without
// reading the rest.
func (c *Reader) FirstVersion(ctx context.Context, path string) (string, error) {
	versions, err := c.versions(ctx, path, 1, anyVersion)
	if len(versions) == 0 {
		return "", err
	}
	return versions[0], err
}

func anyVersion(string, []byte) bool { return true }

// Held returns the versions of a module for which both the go.mod and the zip are stored. The
// optional skip function excludes versions before their rows are decoded, which is ten times faster
// than reading them.
func (c *Reader) Held(ctx context.Context, path string, skip func(version string) bool) ([]string, error) {
	return c.versions(ctx, path, math.MaxInt, func(version string, row []byte) bool {
		if skip != nil && skip(version) {
			return false
		}
		_, n := binary.Uvarint(row)
		return n > 0 && artifact.IsHeld(row[n:])
	})
}

func (c *Reader) versions(ctx context.Context, path string, limit int,
	wanted func(version string, row []byte) bool) (versions []string, err error) {
	prefix := []byte(path + "@")
	err = c.Read(ctx, func(s Tx) error {
		foreign := s.Foreign(c.accepted)
		cur := s.bucket(bucketManifests).Cursor()
		n := 0
		for k, v := cur.Seek(prefix); bytes.HasPrefix(k, prefix) && len(versions) < limit; k, v = cur.Next() {
			n++
			if n%pageSize == 0 && ctx.Err() != nil { // a module may have hundreds of thousands of rows
				return context.Cause(ctx)
			}

			if len(foreign) > 0 {
				if row, err := parseManifestRow(v); err == nil && foreign[row.Record.Database] != "" {
					continue
				}
			}
			if version := string(k[len(prefix):]); wanted(version, v) {
				versions = append(versions, version)
			}
		}
		return nil
	})
	return versions, err
}

// Listing returns the upstream's last list and @latest of path, or an [fs.ErrNotExist].
func (c *Reader) Listing(ctx context.Context, path string) (l artifact.Listing, err error) {
	err = c.Read(ctx, func(s Tx) (err error) {
		var ok bool
		l, ok, err = s.listing(path)
		if err == nil && !ok {
			err = fmt.Errorf("listing of %s: %w", path, fs.ErrNotExist)
		}
		return err
	})
	return l, err
}

// HasLongListing reports whether the stored listing for path is larger than an empty listing could
// be. This avoids decoding the listing, which may contain thousands of versions.
func (c *Reader) HasLongListing(ctx context.Context, path string) (long bool) {
	const numbers = 5 * binary.MaxVarintLen64 // maximum overhead of two timestamps and three lengths

	// A read error is ignored here and left for [Reader.Listing] to report.
	_ = c.Read(ctx, func(s Tx) error {
		long = len(s.bucket(bucketListings).Get([]byte(path))) > len(path)+numbers
		return nil
	})
	return long
}

// KnowsListing reports whether l is committed, apart from its times. It fails if l is malformed.
func (c *DB) KnowsListing(ctx context.Context, l artifact.Listing) (known bool, err error) {
	if err := checkListing(l); err != nil {
		return false, err
	}

	have, err := c.Listing(ctx, l.Path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}
	_, changed := mergeListing(have, l)
	return !changed, nil
}

// Record returns m's committed record, provided it comes from checksum database db. Otherwise the
// error matches [fs.ErrNotExist].
func (c *Reader) Record(ctx context.Context, db string, m module.Version) (artifact.Record, error) {
	man, err := c.Manifest(ctx, m)
	if err != nil {
		return artifact.Record{}, err
	}
	if man.Record.Database != db {
		return artifact.Record{}, fmt.Errorf("record of %s in %s: %w", m, db, fs.ErrNotExist)
	}
	return man.Record, nil
}

// TreeHead returns the signed note for the newest committed head of checksum database db that is
// smaller than the given size. Pass [math.MaxInt64] to get the latest head. If there is none, the
// error matches [fs.ErrNotExist].
func (c *Reader) TreeHead(ctx context.Context, db string, below int64) (note []byte, err error) {
	err = c.Read(ctx, func(s Tx) error {
		if err := s.Accepts(c.accepted, db); err != nil {
			return err
		}
		k, v := s.checksums().newestRow(db, below)
		if k == nil {
			return fmt.Errorf("tree head of %s below %d: %w", db, below, fs.ErrNotExist)
		}

		h, err := parseHeadRow(k, v)
		if !c.signed.has(k, v) {
			if _, _, err := h.checked(err, db); err != nil {
				return err
			}
			if err := s.checksums().checkSignature(db, h); err != nil {
				return err
			}
			c.signed.add(k, v)
		}

		note = bytes.Clone(h.note)
		return nil
	})
	return note, err
}

// signedHeads caches the tree heads whose signatures have been verified. Every lookup reads a head,
// and verifying it takes ten times as long as the rest of the lookup. A row that is corrupted later
// no longer matches its cached copy, so it is verified again.
type signedHeads struct {
	mu   sync.Mutex
	rows map[string]string // verified rows of bucketHeads; guarded by mu
}

// maxSignedHeads limits the cache of verified tree heads. The limit is generous, since only three
// heads per checksum database are in regular use.
const maxSignedHeads = 256

func (s *signedHeads) has(key, value []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	known, ok := s.rows[string(key)]
	return ok && known == string(value)
}

func (s *signedHeads) add(key, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.rows == nil || len(s.rows) >= maxSignedHeads {
		s.rows = make(map[string]string)
	}
	s.rows[string(key)] = string(value)
}

// checkSignature verifies the signature of a stored tree head. Without this check, corruption on
// this node's disk would look to clients like misbehavior by the checksum database.
func (s checksums) checkSignature(db string, h headRow) error {
	v, err := s.verifier(db)
	if err != nil {
		return err
	}

	if v == nil {
		err = errors.New("the database is not trusted")
	} else {
		_, err = artifact.OpenTreeHead(v, h.note)
	}
	if err != nil {
		return damaged(err, "tree head of %s with %d records", db, h.N)
	}
	return nil
}

// DatabaseKey returns the verifier key of checksum database db. If the cluster does not trust db,
// the error matches [fs.ErrNotExist].
func (c *Reader) DatabaseKey(ctx context.Context, db string) (key string, err error) {
	err = c.Read(ctx, func(s Tx) error {
		key = s.DatabaseKey(db)
		if key == "" {
			return fmt.Errorf("key of checksum database %q: %w", db, fs.ErrNotExist)
		}
		return s.Accepts(c.accepted, db)
	})
	return key, err
}

// Fork returns the evidence that freezes the checksum database db. An error matches
// [fs.ErrNotExist] if it is not frozen.
func (c *Reader) Fork(ctx context.Context, db string) (f artifact.Fork, err error) {
	err = c.Read(ctx, func(s Tx) (err error) {
		var ok bool
		f, ok, err = s.checksums().frozen(db)
		if err == nil && !ok {
			err = fmt.Errorf("fork of %s: %w", db, fs.ErrNotExist)
		}
		return err
	})
	return f, err
}

// Forks returns the acknowledged forks if acked is true. Otherwise it returns the unacknowledged
// ones, which keep their databases frozen.
func (c *Reader) Forks(ctx context.Context, acked bool) (all []artifact.Fork, err error) {
	err = c.Read(ctx, func(s Tx) error {
		return s.bucket(bucketKeys).ForEach(func(db, _ []byte) error {
			return s.checksums().forks(string(db), func(_ []byte, row forkRow) error {
				if row.acked == acked {
					all = append(all, row.Fork)
				}
				return nil
			})
		})
	})
	return all, err
}

// pageSize is how many rows are read in one transaction of an iteration.
const pageSize = 256

// Manifests iterates over all manifests, ordered by path and version, and stops at the first error.
// It reads in batches, so the loop body may block, but versions published concurrently may be
// missed.
func (c *Reader) Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		var after []byte
		for {
			page := make([]artifact.Manifest, 0, pageSize)
			err := c.Read(ctx, func(s Tx) error {
				foreign := s.Foreign(c.accepted)
				cur := s.bucket(bucketManifests).Cursor()
				k, v := cur.Seek(after)
				if after != nil && bytes.Equal(k, after) {
					k, v = cur.Next()
				}

				for ; k != nil && len(page) < pageSize; k, v = cur.Next() {
					row, err := parseManifestRow(v)
					if err != nil {
						return damaged(err, "catalog row %q", k)
					}
					after = bytes.Clone(k)
					if foreign[row.Record.Database] == "" {
						page = append(page, row.Manifest)
					}
				}
				return nil
			})

			for _, m := range page {
				if !yield(m, nil) {
					return
				}
			}
			if err != nil {
				yield(artifact.Manifest{}, err)
				return
			}
			if len(page) < pageSize {
				return
			}
		}
	}
}

// MaxModules is the maximum number of paths returned by one call to [Reader.Modules].
const MaxModules = 1000

// Modules returns a page of the committed module paths that begin with prefix, in key order. The
// after argument is the last path of the previous page, or "" for the first page. The limit
// defaults to [MaxModules], and cannot exceed it.
func (c *Reader) Modules(ctx context.Context, prefix, after string, limit int) (paths []string, err error) {
	if limit <= 0 || limit > MaxModules {
		limit = MaxModules
	}

	err = c.Read(ctx, func(s Tx) error {
		cur := s.bucket(bucketManifests).Cursor()
		from := prefix
		if after != "" {
			from = max(from, after+"A") // 'A' sorts right after '@', so this skips every path@version key
		}
		for k, _ := cur.Seek([]byte(from)); k != nil && len(paths) < limit && bytes.HasPrefix(k, []byte(prefix)); {
			path, _, _ := bytes.Cut(k, []byte("@"))
			paths = append(paths, string(path))
			k, _ = cur.Seek(append(bytes.Clone(path), 'A'))
		}
		return nil
	})
	return paths, err
}

// Root returns the size and root hash of the catalog's Merkle tree (RFC 6962), which has one leaf
// per manifest change. If two nodes have the same size but different roots, one of them is damaged.
func (c *Reader) Root() (seq int64, root tlog.Hash) {
	c.View(func(s Tx) error {
		tree, err := s.merkle()
		seq, root = tree.size, tree.root()
		return err
	})
	return seq, root
}

// Proven returns nil if a committed tree head or the own log includes the record of man. An error
// matches [artifact.ErrRefused] if the proof is wrong or the database is not trusted, and
// [artifact.ErrUnavailable] if this node lacks the head. A private record that is not logged yet
// passes, unless other sums are committed.
func (c *Reader) Proven(ctx context.Context, man artifact.Manifest) error {
	r := man.Record
	return c.Read(ctx, func(s Tx) error {
		if r.IsOwn() {
			return s.ownDB().provenOwn(man)
		}

		if v, bad, err := s.checksums().trusted(r.Database); v == nil {
			return cmp.Or(err, bad)
		}
		if err := s.Accepts(c.accepted, r.Database); err != nil {
			return err
		}

		head, ok, err := s.checksums().head(r.Database, r.TreeSize)
		if err != nil {
			return err
		}
		if !ok {
			return fmt.Errorf("the head of %s with %d records is not committed here: %w",
				r.Database, r.TreeSize, artifact.ErrUnavailable)
		}
		return r.Check(head.Hash)
	})
}

// Summary describes a catalog for status reports.
type Summary struct {
	Point
	Level     int // the feature level of the cluster
	Conflicts int64
	// Clock is the catalog's current time. All future changes will have later timestamps.
	Clock     time.Time
	Bytes     int64    // the size of the file
	Databases []string // trusted checksum databases
	Frozen    []string // databases with an unacknowledged fork
	OwnLog    *OwnLog  // nil if the cluster's own log is empty
}

// Summary returns the summary, even if the catalog has diverged.
func (c *DB) Summary(ctx context.Context) (all Summary, err error) {
	if err := ctx.Err(); err != nil {
		return all, err
	}

	err = c.View(func(s Tx) error {
		p, err := s.Point()
		if err != nil {
			return err
		}

		all.Point = p
		all.Level = s.Level()
		all.Conflicts = s.counter(keyConflicts)
		all.Bytes = s.bolt.Size()
		// A corrupt clock does not fail the summary. It is reported by the reads that depend on it.
		if at, err := s.clock(); err == nil {
			all.Clock = time.UnixMicro(max(at, 0)).UTC()
		}
		if all.OwnLog, err = s.ownDB().summary(); err != nil {
			return err
		}

		return s.bucket(bucketKeys).ForEach(func(k, _ []byte) error {
			all.Databases = append(all.Databases, string(k))
			_, isFrozen, err := s.checksums().frozen(string(k))
			if isFrozen {
				all.Frozen = append(all.Frozen, string(k))
			}
			return err
		})
	})
	return all, err
}

// ListedBelow returns the first [MaxModules] paths below a module path that have a listing.
func (c *Reader) ListedBelow(ctx context.Context, path string) (paths []string, err error) {
	prefix := []byte(path + "/")
	err = c.Read(ctx, func(s Tx) error {
		cur := s.bucket(bucketListings).Cursor()
		for k, _ := cur.Seek(prefix); bytes.HasPrefix(k, prefix) && len(paths) < MaxModules; k, _ = cur.Next() {
			paths = append(paths, string(k))
		}
		return nil
	})
	return paths, err
}

// AllModules is like [Reader.Modules], but without pagination.
func (c *Reader) AllModules(ctx context.Context, prefix string) (paths []string, _ error) {
	for after := ""; ; after = paths[len(paths)-1] {
		page, err := c.Modules(ctx, prefix, after, 0)
		paths = append(paths, page...)
		if err != nil || len(page) < MaxModules {
			return paths, err
		}
	}
}
