package catalog

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// bucketIndex maps public versions to their record IDs in the cluster's own log. Private versions
// are not indexed, because their manifests contain the ID. Records recovered from the bucket
// after a restore are the exception, since they may have no manifest (see ownbucket.go).
//
// Each key is the first 8 bytes of the SHA-256 of path@version, followed by the record ID. Its
// value is a checksum over this key and the next one, which links all rows into a list starting at
// keyIndexStart. A lookup can thus distinguish an absent version from a lost row. Otherwise, a node
// with a damaged row would append the record again, and its tree would diverge from the other
// nodes'.

const indexHashLen = 8

var keyIndexStart = []byte{0}

func indexHash(m module.Version) []byte {
	sum := sha256.Sum256(moduleKey(m))
	return sum[:indexHashLen]
}

func indexLink(key, next []byte) []byte {
	return binary.BigEndian.AppendUint32(nil, checksum(key, next))
}

// indexID extracts the record ID from an index key. It returns -1 if the key is malformed.
func indexID(key []byte) int64 {
	d := codec.Decoder{Rest: key}
	d.Take(indexHashLen)
	if id := d.Int(); d.End() == nil {
		return id
	}
	return -1
}

// neighbors returns the index keys on either side of the given key: the last one that is smaller,
// and the next one, which is nil at the end of the index.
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
		return nil, nil, damaged(errors.New("a row is missing or changed"), "index of the log of private versions at %x", key)
	}
	return bytes.Clone(before), bytes.Clone(next), nil
}

// lookup finds m's first record in the cluster's own log, using bucketIndex. That index covers only
// public versions, and records that were recovered from the bucket after a restore.
func (s ownTree) lookup(m module.Version) (l artifact.Logged, ok bool, err error) {
	all, err := s.lookupAll(m)
	if len(all) == 0 {
		return l, false, err
	}
	return all[0], true, nil
}

// lookupAll returns m's first record, followed by its replacement if it has one (ownmigrate.go).
func (s ownTree) lookupAll(m module.Version) (all []artifact.Logged, err error) {
	if s.bucket(bucketIndex) == nil {
		return nil, nil
	}

	hash := indexHash(m)
	// Different versions may have the same hash, so try every key that starts with it.
	from := hash
	for {
		_, key, err := s.neighbors(from)
		if err != nil {
			return nil, err
		}
		if !bytes.HasPrefix(key, hash) {
			break
		}

		row, err := s.row(indexID(key))
		if err != nil {
			return nil, err
		}
		if row.Module == m {
			all = append(all, row.Logged)
		}
		from = append(key, 0) // the smallest possible key after this one
	}

	// The IDs in the keys are varints, which do not sort numerically.
	slices.SortFunc(all, func(a, b artifact.Logged) int { return cmp.Compare(a.ID, b.ID) })
	return all, nil
}

// addToIndex adds an entry that maps version m to the given record ID.
func (s ownTree) addToIndex(m module.Version, id int64) error {
	key := appendInts(indexHash(m), id)
	before, next, err := s.neighbors(key)
	if err != nil {
		return err
	}

	b := s.bucket(bucketIndex)
	return errors.Join(b.Put(before, indexLink(before, key)), b.Put(key, indexLink(key, next)))
}
