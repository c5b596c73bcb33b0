package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"
)

// leaf is a row of bucketLeaves: one change of a manifest.
type leaf struct {
	seq  int64
	hash tlog.Hash
	// key is the manifest's path@version. Like stamp, it is only valid during the transaction.
	key []byte
	// stamp is the time of the change, encoded as a zero byte followed by eight bytes of
	// microseconds since 1970. It is empty for changes made at feature level 1.
	stamp []byte
}

const stampLen = 1 + 8

func parseLeaf(k, v []byte) (l leaf, err error) {
	if l.seq, err = leafSeq(k); err != nil {
		return l, err
	}
	if len(v) < tlog.HashSize {
		return l, errors.New("malformed")
	}

	l.hash, l.key = tlog.Hash(v[:tlog.HashSize]), v[tlog.HashSize:]
	if i := bytes.IndexByte(l.key, 0); i >= 0 { // paths and versions contain no byte 0
		l.key, l.stamp = l.key[:i], l.key[i:]
		if len(l.stamp) != stampLen || l.unixMicro() < 0 {
			return l, errors.New("malformed time")
		}
	}
	return l, nil
}

// leaf returns the leaf with the given sequence number. A missing leaf is reported as damage.
func (tx Tx) leaf(seq int64) (leaf, error) {
	k := bigEndian(seq)
	l, err := parseLeaf(k, tx.bucket(bucketLeaves).Get(k))
	if err != nil {
		return l, damaged(err, "catalog row s %x", k)
	}
	return l, nil
}

// leafHash returns the hash of an encoded manifest and its time.
func leafHash(manifest, stamp []byte) tlog.Hash {
	return tlog.RecordHash(slices.Concat(manifest, stamp))
}

// unixMicro returns the time of the change in microseconds since 1970. For a leaf without a
// timestamp it returns seq as a placeholder, so that times still increase from leaf to leaf.
func (l leaf) unixMicro() int64 {
	if len(l.stamp) == 0 {
		return l.seq
	}
	return fromBigEndian(l.stamp[1:])
}

// checkLaterThan returns an error unless l has a later timestamp than the preceding leaf.
func (l leaf) checkLaterThan(before leaf) error {
	switch {
	case len(l.stamp) == 0 && len(before.stamp) > 0:
		return fmt.Errorf("it has no time, and leaf %d has one", before.seq)
	case l.unixMicro() <= before.unixMicro():
		return fmt.Errorf("its time, %d µs, is not after that of leaf %d, %d µs", l.unixMicro(), before.seq, before.unixMicro())
	}
	return nil
}

func leafSeq(k []byte) (int64, error) {
	if len(k) != 8 {
		return 0, fmt.Errorf("key of %d bytes", len(k))
	}
	return fromBigEndian(k), nil
}
