package catalog

import (
	"bytes"
	"encoding/base64"
	"errors"
	"math/bits"
	"strings"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// ownTree is the Merkle tree of the cluster's own log (RFC 6962 §2.1), stored in bucketLog. Each
// row holds a record and the root hashes of the subtrees that end with it (one hash on average).
// Leaf hashes are computed on demand.
//
// Each row has a checksum. New hashes are computed from stored ones, so undetected corruption would
// lead to a wrong root hash, which the node might then sign.
type ownTree struct{ rows }

// keyLogMeta is the key of the log's metadata. It sorts right after the newest record, so appending
// a record and updating the metadata touch the same bbolt page.
var keyLogMeta = []byte{0xff}

// logMeta holds the size and other metadata of the cluster's own log. It is stored under
// keyLogMeta.
type logMeta struct {
	size        int64
	nextScanSeq int64 // seq of the first catalog change not yet scanned for public versions
	restoredAt  int64 // time of the last restore or recovery, in microseconds since 1970

	// These fields are stored from sourceLineLevel on. Until then, any record may be a legacy one.
	migrated       int64 // ID of the first record that the migration has not checked (ownmigrate.go)
	legacyEnd      int64 // all legacy records have lower IDs
	replacementEnd int64 // the replacements of the checked records have lower IDs
}

func (s ownTree) meta() (meta logMeta, err error) {
	b := s.bucket(bucketLog)
	if b == nil {
		return meta, nil
	}
	k, v := b.Cursor().Last()
	if k == nil {
		return meta, nil
	}

	d := verifyChecksum(keyLogMeta, v)
	meta = logMeta{size: d.Int(), nextScanSeq: d.Int(), restoredAt: d.Int()}
	meta.legacyEnd = meta.size
	if len(d.Rest) > 0 {
		meta.migrated, meta.legacyEnd, meta.replacementEnd = d.Int(), d.Int(), d.Int()
	}

	if !bytes.Equal(k, keyLogMeta) {
		d.Fail("the last key is %x", k)
	}
	if err := d.End(); err != nil {
		return logMeta{}, damaged(err, "size of the log of private versions")
	}
	return meta, nil
}

func (s ownTree) updateMeta(change func(*logMeta)) error {
	meta, err := s.meta()
	if err != nil {
		return err
	}
	change(&meta)

	v := appendInts(nil, meta.size, meta.nextScanSeq, meta.restoredAt)
	if s.usesGoSumForm() {
		v = appendInts(v, meta.migrated, meta.legacyEnd, meta.replacementEnd)
	}

	b := s.bucket(bucketLog)
	// Rows are only ever appended, so bbolt does not need to leave room in its pages for
	// insertions.
	b.FillPercent = 1
	return b.Put(keyLogMeta, appendChecksum(keyLogMeta, v))
}

// logRow is a stored record of the cluster's own log. It includes the hashes of the Merkle subtrees
// (of size 2, 4, 8 and so on) that this record completes.
type logRow struct {
	artifact.Logged
	subtrees []tlog.Hash
	// adopted is true if the record was recovered from a bucket after a restore, or replaces such a
	// record. Its manifest or tree head may then be missing from the catalog.
	adopted bool
}

func (r logRow) encode() (b []byte, err error) {
	for _, h := range r.subtrees {
		b = append(b, h[:]...)
	}
	for _, sum := range []string{r.ZipSum, r.ModSum} {
		if b, err = base64.StdEncoding.AppendDecode(b, []byte(strings.TrimPrefix(sum, "h1:"))); err != nil {
			return nil, err
		}
	}

	b = codec.AppendString(b, r.Module.Path)
	b = codec.AppendString(b, r.Module.Version)
	b = codec.AppendString(b, r.Source.Database)
	b = appendInts(b, r.Source.ID, r.Source.TreeSize)

	if r.adopted || r.Source.GoSumForm {
		b = appendFlag(b, r.adopted)
	}
	if r.Source.GoSumForm {
		b = appendFlag(b, r.Source.GoSumForm)
	}
	return appendChecksum(bigEndian(r.ID), b), nil
}

func parseLogRow(k, v []byte) (r logRow, err error) {
	if len(k) != 8 || k[0] != 0 {
		return r, errors.New("malformed key")
	}
	r.ID = fromBigEndian(k)

	d := verifyChecksum(k, v)
	// The nth record completes one subtree for each factor of 2 in n. For example, the 12th record
	// completes subtrees of 2 and 4 records.
	for range bits.TrailingZeros64(uint64(r.ID + 1)) {
		r.subtrees = append(r.subtrees, decodeHash(&d))
	}
	r.ZipSum = "h1:" + decodeHash(&d).String()
	r.ModSum = "h1:" + decodeHash(&d).String()
	r.Module = decodeModule(&d)
	r.Source = artifact.Source{Database: d.Text(), ID: d.Int(), TreeSize: d.Int()}
	r.adopted = len(d.Rest) > 0 && d.Flag()
	r.Source.GoSumForm = len(d.Rest) > 0 && d.Flag()
	return r, d.End()
}

// row returns the record with the given ID, which must exist.
func (s ownTree) row(id int64) (logRow, error) {
	k := bigEndian(id)
	r, err := parseLogRow(k, s.bucket(bucketLog).Get(k))
	if err != nil {
		return logRow{}, damaged(err, "record %d of the log of private versions", id)
	}
	return r, nil
}

// ReadHashes implements [tlog.HashReader]. The hashes must be in the tree.
func (s ownTree) ReadHashes(indexes []int64) ([]tlog.Hash, error) {
	hashes := make([]tlog.Hash, len(indexes))
	for i, index := range indexes {
		level, n := tlog.SplitStoredHashIndex(index)
		// The hash of a subtree is stored in the row of the subtree's last record.
		lastID := (n+1)<<level - 1
		r, err := s.row(lastID)
		switch {
		case err != nil:
			return nil, err
		case level == 0:
			hashes[i] = tlog.RecordHash(r.Text())
		default:
			hashes[i] = r.subtrees[level-1]
		}
	}
	return hashes, nil
}

// root returns the tree's root hash at the given size. ok is false if the log is shorter.
func (s ownTree) root(size int64) (root tlog.Hash, ok bool, err error) {
	meta, err := s.meta()
	if err != nil || size < 0 || size > meta.size {
		return root, false, err
	}
	root, err = tlog.TreeHash(size, s)
	return root, err == nil, err
}

// append appends the record of a valid manifest, and returns its id.
func (s ownTree) append(m artifact.Manifest) (id int64, err error) {
	l := artifact.Logged{Module: m.Module, ZipSum: m.ZipSum, ModSum: m.ModSum}
	if r := m.Record; !r.IsOwn() {
		l.Source = artifact.Source{Database: r.Database, ID: r.ID, TreeSize: r.TreeSize, GoSumForm: s.usesGoSumForm()}
	}
	return s.appendRow(logRow{Logged: l})
}

// appendRow assigns r the next ID, computes its subtree hashes, and appends it to the log.
func (s ownTree) appendRow(r logRow) (id int64, err error) {
	err = s.updateMeta(func(meta *logMeta) {
		id = meta.size
		meta.size++
		if r.IsLegacy() {
			meta.legacyEnd = meta.size
		}
	})
	if err != nil {
		return 0, err
	}

	hashes, err := tlog.StoredHashes(id, r.Text(), s)
	if err != nil {
		return 0, err
	}
	r.ID, r.subtrees = id, hashes[1:]

	v, err := r.encode()
	if err != nil {
		return 0, err
	}
	return id, s.bucket(bucketLog).Put(bigEndian(id), v)
}
