package catalog

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"math"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Read is like [Reader.View], with extra checks for data that will be served. It fails if ctx is
// done or the catalog has diverged. If the catalog is known to be damaged, it turns
// [fs.ErrNotExist] into [artifact.ErrDamaged], since the row may have been lost.
func (c *Reader) Read(ctx context.Context, f func(tx Tx) error) error {
	if err := c.checkReadable(ctx); err != nil {
		return err
	}

	err := c.View(f)
	if errors.Is(err, fs.ErrNotExist) && c.damage.err() != nil {
		// Clients see this error, so leave out the details, which may name a private module.
		return fmt.Errorf("%v, but the catalog is damaged, as the log of this node says: %w", err, artifact.ErrDamaged)
	}
	return err
}

func (c *Reader) checkReadable(ctx context.Context) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if err := c.divergedErr.Load(); err != nil {
		return *err
	}
	return nil
}

// query is [Reader.Read] for a function that returns a value.
func query[T any](ctx context.Context, c *Reader, f func(Tx) (T, error)) (v T, err error) {
	err = c.Read(ctx, func(tx Tx) (err error) {
		v, err = f(tx)
		return err
	})
	return v, err
}

// Manifest returns the committed manifest of m. The error matches [fs.ErrNotExist] if there is
// none, and [ErrForeignDatabase] if its record comes from a checksum database that this node does
// not accept.
func (c *Reader) Manifest(ctx context.Context, m module.Version) (artifact.Manifest, error) {
	var row manifestRow
	err := c.Read(ctx, func(tx Tx) (err error) {
		var ok bool
		row, ok, err = tx.manifest(moduleKey(m))
		if err != nil {
			return err
		}
		if !ok {
			return fmt.Errorf("manifest of %s: %w", m, fs.ErrNotExist)
		}
		if err := tx.Accepts(c.accepted, row.Record.Database); err != nil {
			return fmt.Errorf("record of %s: %w", m, err)
		}
		return nil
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
		if merged, err := have.Merge(p.Manifest); err == nil && sameArtifacts(merged, have) {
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
	refusalErr, err := checkParts(p, lookup)
	return have, false, errors.Join(refusalErr, err)
}

// Inline returns the content of a .info or go.mod file that is stored in the catalog itself. If the
// file is unknown or is stored as a blob, the error matches [fs.ErrNotExist].
func (c *Reader) Inline(ctx context.Context, d artifact.Digest) (data []byte, err error) {
	err = c.Read(ctx, func(tx Tx) error {
		row, ok, err := tx.inline(d)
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

// versions returns up to limit versions of a module for which wanted returns true. It skips
// versions whose record comes from a checksum database that this node does not accept.
func (c *Reader) versions(ctx context.Context, path string, limit int,
	wanted func(version string, row []byte) bool) (versions []string, err error) {
	prefix := []byte(path + "@")
	err = c.Read(ctx, func(tx Tx) error {
		foreign := tx.Foreign(c.accepted)
		cur := tx.bucket(bucketManifests).Cursor()
		scanned := 0
		for k, v := cur.Seek(prefix); bytes.HasPrefix(k, prefix) && len(versions) < limit; k, v = cur.Next() {
			scanned++
			if scanned%rowsPerPage == 0 && ctx.Err() != nil { // a module may have hundreds of thousands of rows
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

// Manifests iterates over all manifests, ordered by path and version, and stops at the first error.
// It reads in batches, so the loop body may block, but versions published concurrently may be
// missed.
func (c *Reader) Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error] {
	return func(yield func(artifact.Manifest, error) bool) {
		var after []byte
		for more := true; more; {
			page := make([]artifact.Manifest, 0, rowsPerPage)
			err := c.Read(ctx, func(tx Tx) (err error) {
				foreign := tx.Foreign(c.accepted)
				after, more, err = tx.scan(bucketManifests, after, rowsPerPage, func(k, v []byte) error {
					row, err := parseManifestRow(v)
					if err != nil {
						return damaged(err, "catalog row %q", k)
					}
					if foreign[row.Record.Database] == "" {
						page = append(page, row.Manifest)
					}
					return nil
				})
				return err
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
		}
	}
}

// ManifestsAfter is like [Reader.Manifests], but skips removed versions, and starts after the given
// version, which need not exist. The versions of a module are adjacent.
func (c *Reader) ManifestsAfter(ctx context.Context, after module.Version) iter.Seq2[artifact.Manifest, error] {
	start := []byte(after.String())
	return walkAfter(ctx, c, bucketManifests, nil, start, func(tx Tx, k, v []byte) (artifact.Manifest, bool, error) {
		row, ok, err := c.listedRow(tx, k, v)
		return row.Manifest, ok, err
	})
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

	err = c.Read(ctx, func(tx Tx) error {
		cur := tx.bucket(bucketManifests).Cursor()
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

// AllModules is like [Reader.Modules], but without pagination.
func (c *Reader) AllModules(ctx context.Context, prefix string) (paths []string, _ error) {
	for after := ""; ; after = paths[len(paths)-1] {
		page, err := c.Modules(ctx, prefix, after, MaxModules)
		paths = append(paths, page...)
		if err != nil || len(page) < MaxModules {
			return paths, err
		}
	}
}
