package catalog

import (
	"bytes"
	"context"
	"iter"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// Selection selects among the versions that [Reader.ManifestsAfter] yields.
type Selection struct {
	After module.Version
	// Wanted is called before a manifest is decoded. It must not read the catalog.
	Wanted func(module.Version) bool
	// Since, unless it is zero, omits the versions that were first stored before it. It needs Now,
	// the cluster time; see [Reader.ActualTime].
	Since, Now time.Time
}

// Selected is a version in a [Selection].
type Selected struct {
	artifact.Manifest
	// FirstStored is the time of the version's first change. It is zero without [Selection.Since], and
	// for a version from before clockLevel. Such a version is selected unless it is known to be too old.
	FirstStored time.Time
}

// Select yields the selected versions in the order of [Reader.ManifestsAfter].
func (c *Reader) Select(ctx context.Context, s Selection) iter.Seq2[Selected, error] {
	if !s.Since.IsZero() {
		return c.selectNew(ctx, s)
	}

	start := []byte(s.After.String())
	return walkAfter(ctx, c, bucketManifests, nil, start, func(tx Tx, k, v []byte) (Selected, bool, error) {
		if !s.Wanted(versionOfKey(k)) {
			return Selected{}, false, nil
		}
		row, ok, err := c.listedRow(tx, k, v)
		return Selected{Manifest: row.Manifest}, ok, err
	})
}

// listedRow parses a manifest. ok is false if the version is removed, or of a foreign checksum database.
func (c *Reader) listedRow(tx Tx, k, v []byte) (_ manifestRow, ok bool, _ error) {
	row, err := parseManifestRow(v)
	if err != nil {
		return row, false, damaged(err, "catalog row %q", k)
	}
	return row, tx.get(bucketRemovals, k) == nil && tx.Accepts(c.accepted, row.Record.Database) == nil, nil
}

func versionOfKey(key []byte) (m module.Version) {
	m.Path, m.Version, _ = strings.Cut(string(key), "@")
	return m
}

// BeginsPublic reports whether the first version of a module has its record in a public checksum database
// that this node accepts. It is false after an error. It decodes no manifest, so it suits a query that
// asks about every module.
func (c *Reader) BeginsPublic(path string) (isPublic bool) {
	prefix := []byte(path + "@")
	err := c.Read(context.Background(), func(tx Tx) error {
		k, v := tx.bucket(bucketManifests).Cursor().Seek(prefix)
		if !bytes.HasPrefix(k, prefix) {
			return nil
		}

		// The row must name this module and a trusted database, so that damage to its key or its value
		// cannot make a private module public.
		rowPath, database := startOfRow(v)
		key := tx.bucket(bucketKeys).Get(database)
		isPublic = string(rowPath) == path && key != nil && (c.accepted == nil || c.accepted[string(key)])
		return nil
	})
	return isPublic && err == nil
}

// startOfRow returns the module path and the [artifact.Record.Database] in a row of bucketManifests.
func startOfRow(v []byte) (path, database []byte) {
	d := codec.Decoder{Rest: v}
	d.Int()  // seq
	d.Byte() // format
	path = d.Bytes()
	d.Bytes() // version
	return path, d.Bytes()
}
