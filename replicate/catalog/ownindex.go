package catalog

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// bucketIndex finds the record of a public version in the cluster's own log. A private version
// needs no row: its manifest has the id. The exception is an adopted record (ownbucket.go).
//
// A key is 8 bytes of the SHA-256 of path@version, and the id. The value is the checksum of the key
// and the next key, so the rows form a chain that begins at keyIndexStart. The chain proves that a
// version is absent. Without it, a node with a damaged row would append a record again, and have
// another tree than the other nodes.

const indexHashLen = 8

var keyIndexStart = []byte{0}

func indexHash(m module.Version) []byte {
	sum := sha256.Sum256(moduleKey(m))
	return sum[:indexHashLen]
}

func indexLink(key, next []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, checksum(key, next))
}

// indexID returns the id in a key; -1 if the key is malformed.
func indexID(key []byte) int64 {
	d := artifact.Decoder{Rest: key}
	d.Take(indexHashLen)
	if id := d.Int(); d.End() == nil {
		return id
	}
	return -1
}

// neighbors returns the last key that is less than key, and the key after that one. next is nil if
// there is none.
func (s ownTree) neighbors(key []byte) (before, next []byte, err error) {
	c := s.bucket(bucketIndex).Cursor()
	var link []byte
	next, _ = c.Seek(key)
	if next != nil {
		before, link = c.Prev()
	} else {
		before, link = c.Last()
		if before == nil { // the index is empty
			return keyIndexStart, nil, nil
		}
	}

	inOrder := bytes.Compare(before, key) < 0 && (next == nil || bytes.Compare(key, next) <= 0)
	if !inOrder || !bytes.Equal(link, indexLink(before, next)) {
		return nil, nil, damaged(errors.New("a row is missing or changed"), "index of the cluster's own log at %x", key)
	}
	return bytes.Clone(before), bytes.Clone(next), nil
}

// indexed returns the record of a public version, or an adopted one.
func (s ownTree) indexed(m module.Version) (l artifact.Logged, ok bool, err error) {
	if s.bucket(bucketIndex) == nil {
		return l, false, nil
	}

	hash := indexHash(m)
	for from := hash; ; { // two versions may have the same hash
		_, key, err := s.neighbors(from)
		if err != nil || !bytes.HasPrefix(key, hash) {
			return l, false, err
		}

		row, err := s.row(indexID(key))
		if err != nil || row.Module == m {
			return row.Logged, err == nil, err
		}
		from = append(key, 0)
	}
}

// index adds the record id of the version m to the index.
func (s ownTree) index(m module.Version, id int64) error {
	key := appendInts(indexHash(m), id)
	before, next, err := s.neighbors(key)
	if err != nil {
		return err
	}

	b := s.bucket(bucketIndex)
	return errors.Join(b.Put(before, indexLink(before, key)), b.Put(key, indexLink(key, next)))
}
