package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"

	"go.etcd.io/bbolt"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Tx is a transaction on the catalog. Its methods return an error if the file cannot be written or
// is damaged ([artifact.ErrDamaged]). A missing row is not an error.
type Tx struct {
	nodeTable
	moduleEpochs, factsEpochs *moduleEpochs // nil outside of [DB.Update]
}

// rows gives raw access to the catalog's buckets in a transaction.
type rows struct{ bolt *bbolt.Tx }

// nodeTable provides access to the registered nodes, the Raft configuration and the feature level.
type nodeTable struct{ rows }

func newTx(tx *bbolt.Tx) Tx { return Tx{nodeTable: nodeTable{rows{tx}}} }

func (tx Tx) checksums() checksums { return checksums{tx} }
func (tx Tx) retention() retention { return retention{tx} }
func (tx Tx) ownDB() ownDB         { return ownDB{tx} }

// damaged returns the error for a damaged row. It deliberately does not wrap the cause, which could
// match a sentinel error that blames the module rather than this node's copy.
func damaged(cause error, format string, args ...any) error {
	return fmt.Errorf(format+": %v: %w", append(args, cause, artifact.ErrDamaged)...)
}

func (s rows) bucket(name []byte) *bbolt.Bucket { return s.bolt.Bucket(name) }

// get reads a row from a bbolt bucket. It returns nil if the row is missing or the bucket does not
// exist at the current feature level.
func (s rows) get(bucket, key []byte) []byte {
	if b := s.bucket(bucket); b != nil {
		return b.Get(key)
	}
	return nil
}

// withPrefix iterates over the rows of b whose keys begin with prefix.
func withPrefix(b *bbolt.Bucket, prefix []byte) iter.Seq2[[]byte, []byte] {
	return func(yield func(k, v []byte) bool) {
		c := b.Cursor()
		for k, v := c.Seek(prefix); k != nil && bytes.HasPrefix(k, prefix) && yield(k, v); {
			k, v = c.Next()
		}
	}
}

// maxKey is the maximum length of a key in the catalog. bbolt refuses keys above 32 KiB, and a
// write must never fail for that reason while a committed Raft entry is being applied.
const maxKey = 2 << 10

func moduleKey(m module.Version) []byte { return []byte(m.Path + "@" + m.Version) }

// manifestRow is a stored manifest together with the seq of its most recent change.
type manifestRow struct {
	artifact.Manifest
	seq int64
}

// manifest reads a manifest and verifies it against its hash in the Merkle tree, so that corrupt
// data is never served or merged into an update.
func (tx Tx) manifest(key []byte) (row manifestRow, ok bool, err error) {
	v := tx.bucket(bucketManifests).Get(key)
	if v == nil {
		return row, false, nil
	}

	row, err = parseManifestRow(v)
	if err == nil && !tx.matchesLeaf(row.seq, key, v[uvarintLen(uint64(row.seq)):]) {
		err = fmt.Errorf("it does not match leaf %d of the Merkle tree", row.seq)
	}
	if err != nil {
		return manifestRow{}, false, damaged(err, "catalog row %q", key)
	}
	return row, true, nil
}

// matchesLeaf reports whether the Merkle leaf at the given seq matches a manifest's key and
// encoding.
func (tx Tx) matchesLeaf(seq int64, key, enc []byte) bool {
	k := bigEndian(seq)
	l, err := parseLeaf(k, tx.bucket(bucketLeaves).Get(k))
	return err == nil && l.hash == leafHash(enc, l.stamp) && bytes.Equal(l.key, key)
}

func uvarintLen(n uint64) int { return len(binary.AppendUvarint(nil, n)) }

func parseManifestRow(v []byte) (row manifestRow, err error) {
	seq, n := binary.Uvarint(v)
	if n <= 0 || int64(seq) < 0 || n != uvarintLen(seq) {
		return row, errors.New("malformed row")
	}
	row.seq = int64(seq)
	return row, row.UnmarshalBinary(v[n:])
}

// putManifest stores m as the newest leaf of the Merkle tree, and returns the leaf's seq. If isNew
// is true, it also increments the count of manifests.
func (tx Tx) putManifest(m artifact.Manifest, isNew bool) (seq int64, err error) {
	tx.moduleEpochs.begin(m.Module.Path)

	enc, err := m.AppendBinary(nil)
	if err != nil {
		return 0, err
	}
	tree, err := tx.merkle()
	if err != nil {
		return 0, err
	}
	stamp, err := tx.nextStamp()
	if err != nil {
		return 0, err
	}

	seq = tree.size
	key := moduleKey(m.Module)
	hash := leafHash(enc, stamp)
	tree.add(hash)
	err = errors.Join(
		tx.bucket(bucketManifests).Put(key, append(binary.AppendUvarint(nil, uint64(seq)), enc...)),
		tx.bucket(bucketLeaves).Put(bigEndian(seq), slices.Concat(hash[:], key, stamp)),
		tx.setMerkle(tree),
	)
	if err != nil {
		return 0, err
	}

	if isNew {
		err = tx.increment(keyManifests)
	}
	return seq, err
}

func (tx Tx) merkle() (compactTree, error) {
	c, err := parseCompact(tx.bucket(bucketConfig).Get(keyMerkle))
	if err != nil {
		return c, damaged(err, "catalog row cfg %q", keyMerkle)
	}
	return c, nil
}

func (tx Tx) setMerkle(c compactTree) error {
	return tx.bucket(bucketConfig).Put(keyMerkle, c.encode())
}

// inlineRow is an .info or go.mod file stored in the catalog, with the seq of the change that added
// it.
type inlineRow struct {
	seq  int64
	data []byte // only valid during the transaction
}

func parseInlineRow(v []byte) (row inlineRow, err error) {
	if len(v) < 2 || v[0] != 0 {
		return row, errors.New("malformed row")
	}
	seq, n := binary.Uvarint(v[1:])
	if n <= 0 || int64(seq) < 0 || n != uvarintLen(seq) {
		return row, errors.New("malformed row")
	}
	return inlineRow{seq: int64(seq), data: v[1+n:]}, nil
}

func (tx Tx) inline(d artifact.Digest) (row inlineRow, ok bool, err error) {
	v := tx.bucket(bucketInline).Get(d[:])
	if v == nil {
		return row, false, nil
	}

	row, err = parseInlineRow(v)
	if err != nil {
		return row, false, inlineDamaged(d, "%v", err)
	}
	if have := artifact.DigestOf(row.data); have != d { // never serve unverified data
		return row, false, inlineDamaged(d, "the stored bytes have the digest %v", have)
	}
	return row, true, nil
}

func (tx Tx) putInline(d artifact.Digest, seq int64, data []byte) error {
	if tx.bucket(bucketInline).Get(d[:]) != nil {
		return nil
	}
	return tx.bucket(bucketInline).Put(d[:], append(binary.AppendUvarint([]byte{0}, uint64(seq)), data...))
}

// HealInline replaces the damaged .info or go.mod file that has digest d. The file's row also
// stores the seq of the change that added it. If that seq is damaged too, it is taken from m's
// manifest, which must refer to d.
func (tx Tx) HealInline(d artifact.Digest, m module.Version, data []byte) error {
	old, err := parseInlineRow(tx.bucket(bucketInline).Get(d[:]))
	if err != nil || tx.bucket(bucketLeaves).Get(bigEndian(old.seq)) == nil {
		row, _, err := tx.manifest(moduleKey(m))
		if err != nil {
			return err
		}
		old.seq = row.seq
	}
	return tx.bucket(bucketInline).Put(d[:], append(binary.AppendUvarint([]byte{0}, uint64(old.seq)), data...))
}
