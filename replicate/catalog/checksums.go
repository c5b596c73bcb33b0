package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// checksums provides access to the stored state of the checksum databases: their keys, signed tree
// heads, and evidence of forks.
type checksums struct{ tx Tx }

// DatabaseKey returns the verifier key of checksum database db, or "" if the cluster has none.
func (s Tx) DatabaseKey(db string) string { return string(s.bucket(bucketKeys).Get([]byte(db))) }

// verifier returns the verifier of a database that is trusted, or nil.
func (s checksums) verifier(db string) (note.Verifier, error) {
	if db == "" {
		return nil, nil
	}
	key := s.tx.bucket(bucketKeys).Get([]byte(db))
	if key == nil {
		return nil, nil
	}

	v, err := note.NewVerifier(string(key))
	if err == nil && v.Name() != db {
		err = fmt.Errorf("it is the key of %s", v.Name())
	}
	if err != nil {
		return nil, damaged(err, "key of checksum database %q", db)
	}
	return v, nil
}

// trusted returns the signature verifier for a checksum database. If the cluster does not trust the
// database, v is nil and the second result explains that.
func (s checksums) trusted(db string) (v note.Verifier, bad, err error) {
	v, err = s.verifier(db)
	if err == nil && v == nil {
		bad = refused("%q is not a trusted checksum database", db).Err
	}
	return v, bad, err
}

// headRow is a tree head that is committed. Its signature was verified before it was stored.
type headRow struct {
	tlog.Tree
	stamp []byte // commit time, encoded like leaf.stamp; only valid during the transaction
	note  []byte // the signed note; only valid during the transaction
}

func headPrefix(db string) []byte { return append([]byte(db), 0) }

func parseHeadRow(k, v []byte) (h headRow, err error) {
	if len(k) < 8 || len(v) < tlog.HashSize {
		return h, errors.New("malformed tree head row")
	}

	h.N = int64(binary.BigEndian.Uint64(k[len(k)-8:]))
	h.Hash = tlog.Hash(v[:tlog.HashSize])
	h.note = v[tlog.HashSize:]
	if len(h.note) > 0 && h.note[0] == 0 { // a note never begins with byte 0
		if len(h.note) < stampLen {
			return h, errors.New("malformed time")
		}
		h.stamp, h.note = h.note[:stampLen], h.note[stampLen:]
	}
	return h, nil
}

// checked returns h after confirming that its size and root hash agree with its signed note. A
// mismatch or a non-nil err is reported as catalog damage. The signature itself is not verified
// again.
func (h headRow) checked(err error, db string) (headRow, bool, error) {
	var said tlog.Tree
	if err == nil {
		said, err = tlog.ParseTree(h.note)
	}
	if err == nil && said != h.Tree {
		err = fmt.Errorf("its note says %d and %v", said.N, said.Hash)
	}
	if err != nil {
		return headRow{}, false, damaged(err, "tree head of %s with %d records and root %v", db, h.N, h.Hash)
	}
	return h, true, nil
}

// head returns the committed tree head of size n.
func (s checksums) head(db string, n int64) (h headRow, ok bool, err error) {
	k := append(headPrefix(db), bigEndian(n)...)
	v := s.tx.bucket(bucketHeads).Get(k)
	if v == nil {
		return h, false, nil
	}
	h, err = parseHeadRow(k, v)
	return h.checked(err, db)
}

// KnowsHead reports whether the catalog already contains msg, a signed tree head of checksum
// database db. If msg is invalid, the second result explains why.
func (s Tx) KnowsHead(db string, msg []byte) (known bool, bad, err error) {
	v, bad, err := s.checksums().trusted(db)
	if v == nil {
		return false, bad, err
	}
	tree, bad := artifact.OpenTreeHead(v, msg)
	if bad != nil {
		return false, bad, nil
	}

	have, ok, err := s.checksums().head(db, tree.N)
	return ok && have.Hash == tree.Hash, nil, err
}

// newest returns the largest committed tree head that is smaller than the given size.
func (s checksums) newest(db string, below int64) (h headRow, ok bool, err error) {
	k, v := s.newestRow(db, below)
	if k == nil {
		return h, false, nil
	}
	h, err = parseHeadRow(k, v)
	return h.checked(err, db)
}

// newestRow is like [checksums.newest], but returns the raw row. k is nil if there is none.
func (s checksums) newestRow(db string, below int64) (k, v []byte) {
	prefix := headPrefix(db)
	c := s.tx.bucket(bucketHeads).Cursor()
	if beyond, _ := c.Seek(append(bytes.Clone(prefix), bigEndian(max(below, 0))...)); beyond == nil {
		k, v = c.Last()
	} else {
		k, v = c.Prev()
	}

	if k == nil || !bytes.HasPrefix(k, prefix) || len(k) != len(prefix)+8 {
		return nil, nil
	}
	return k, v
}

func (s checksums) last(db string) (headRow, bool, error) { return s.newest(db, math.MaxInt64) }

func (s checksums) putHead(db string, h headRow) error {
	key := append(headPrefix(db), bigEndian(h.N)...)
	return s.tx.bucket(bucketHeads).Put(key, slices.Concat(h.Hash[:], h.stamp, h.note))
}

// forkRow is the evidence of a fork. A database is frozen while it has an unacknowledged fork.
type forkRow struct {
	artifact.Fork
	acked bool
}

func parseForkRow(v []byte) (row forkRow, err error) {
	d := artifact.Decoder{Rest: v}
	row = forkRow{acked: d.Flag(), Fork: decodeFork(&d)}
	return row, d.End()
}

func (s checksums) forks(db string, f func(key []byte, row forkRow) error) error {
	for k, v := range withPrefix(s.tx.bucket(bucketForks), headPrefix(db)) {
		row, err := parseForkRow(v)
		if err != nil {
			return damaged(err, "evidence of a fork of %s", db)
		}
		if err := f(k, row); err != nil {
			return err
		}
	}
	return nil
}

// AllForks returns all forks by key, including acknowledged ones. If one is damaged, it returns
// the others together with the error.
func (s Tx) AllForks() (map[string]artifact.Fork, error) {
	all := map[string]artifact.Fork{}
	var bad error
	err := s.bucket(bucketForks).ForEach(func(k, v []byte) error {
		row, err := parseForkRow(v)
		if err != nil {
			db, _, _ := bytes.Cut(k, []byte{0})
			bad = damaged(err, "evidence of a fork of %q", db)
			return nil
		}
		all[string(k)] = row.Fork
		return nil
	})
	return all, errors.Join(err, bad)
}

// frozen looks for a fork of the checksum database that no operator has acknowledged yet. As long
// as there is one, no new records are accepted from that database.
func (s checksums) frozen(db string) (fork artifact.Fork, ok bool, err error) {
	err = s.forks(db, func(_ []byte, row forkRow) error {
		if !row.acked && !ok {
			fork, ok = row.Fork, true
		}
		return nil
	})
	return fork, ok, err
}
