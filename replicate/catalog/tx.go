package catalog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strings"

	"github.com/hashicorp/raft"
	"go.etcd.io/bbolt"
	"golang.org/x/mod/module"
	"golang.org/x/mod/sumdb/note"
	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Tx is the catalog in one transaction. An error of its methods means that the file cannot be
// written, or is damaged ([artifact.ErrDamaged]). An absent row is not an error.
type Tx struct {
	nodeTable
	modules *moduleEpochs // nil outside of [DB.Update]
}

// rows gives raw access to the catalog's buckets in a transaction.
type rows struct{ bolt *bbolt.Tx }

// checksums has the rows of the checksum databases: keys, signed tree heads, and evidence of
// forks.
type checksums struct{ tx Tx }

// nodeTable has the rows of the nodes, the Raft configuration and the feature level.
type nodeTable struct{ rows }

func newTx(tx *bbolt.Tx) Tx { return Tx{nodeTable: nodeTable{rows{tx}}} }

func (s Tx) checksums() checksums { return checksums{s} }
func (s Tx) retention() retention { return retention{s} }
func (s Tx) ownDB() ownDB         { return ownDB{s} }

// damaged returns the error for a damaged row. It does not wrap cause, whose class would blame the
// module instead of this node's copy.
func damaged(cause error, format string, args ...any) error {
	return fmt.Errorf(format+": %v: %w", append(args, cause, artifact.ErrDamaged)...)
}

func (s rows) bucket(name []byte) *bbolt.Bucket { return s.bolt.Bucket(name) }

// get reads a row of a bucket that may not exist at the current feature level.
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

// configRows parses all rows of bucket cfg whose keys begin with prefix.
func configRows[T any](s rows, prefix string, parse func(k, v []byte) (T, error)) (all []T, err error) {
	for k, v := range withPrefix(s.bucket(bucketConfig), []byte(prefix)) {
		row, err := parse(k, v)
		if err != nil {
			return nil, damaged(err, "catalog row cfg %q", k)
		}
		all = append(all, row)
	}
	return all, nil
}

// maxKey bounds our keys. bbolt refuses keys above 32 KiB, and that must never happen in Apply.
const maxKey = 2 << 10

func moduleKey(m module.Version) []byte { return []byte(m.Path + "@" + m.Version) }

// manifestRow is a manifest, and the seq of its newest leaf.
type manifestRow struct {
	artifact.Manifest
	seq int64
}

// manifest returns a manifest after checking it against its leaf, so that a flipped bit is never
// served or merged.
func (s Tx) manifest(key []byte) (row manifestRow, ok bool, err error) {
	v := s.bucket(bucketManifests).Get(key)
	if v == nil {
		return row, false, nil
	}

	row, err = parseManifestRow(v)
	if err == nil && !s.isLeaf(row.seq, key, v[uvarintLen(uint64(row.seq)):]) {
		err = fmt.Errorf("it does not match leaf %d of the Merkle tree", row.seq)
	}
	if err != nil {
		return manifestRow{}, false, damaged(err, "catalog row %q", key)
	}
	return row, true, nil
}

// isLeaf reports whether leaf seq matches key and the encoded manifest enc.
func (s Tx) isLeaf(seq int64, key, enc []byte) bool {
	k := bigEndian(seq)
	l, err := parseLeaf(k, s.bucket(bucketLeaves).Get(k))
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

// putManifest stores m as the newest leaf of the tree, and counts it if it is new.
func (s Tx) putManifest(m artifact.Manifest, isNew bool) (seq int64, err error) {
	s.modules.begin(m.Module.Path)

	enc, err := m.AppendBinary(nil)
	if err != nil {
		return 0, err
	}
	tree, err := s.merkle()
	if err != nil {
		return 0, err
	}
	stamp, err := s.stamp()
	if err != nil {
		return 0, err
	}

	seq = tree.size
	key := moduleKey(m.Module)
	hash := leafHash(enc, stamp)
	tree.add(hash)
	err = errors.Join(
		s.bucket(bucketManifests).Put(key, append(binary.AppendUvarint(nil, uint64(seq)), enc...)),
		s.bucket(bucketLeaves).Put(bigEndian(seq), slices.Concat(hash[:], key, stamp)),
		s.setMerkle(tree),
	)
	if err != nil {
		return 0, err
	}

	if isNew {
		err = s.count(keyManifests)
	}
	return seq, err
}

func (s Tx) merkle() (compact, error) {
	c, err := parseCompact(s.bucket(bucketConfig).Get(keyMerkle))
	if err != nil {
		return c, damaged(err, "catalog row cfg %q", keyMerkle)
	}
	return c, nil
}

func (s Tx) setMerkle(c compact) error { return s.bucket(bucketConfig).Put(keyMerkle, c.encode()) }

// inlineRow is inline bytes, and the seq of the leaf that added them.
type inlineRow struct {
	seq  int64
	data []byte // valid in the transaction only
}

func parseInlineRow(v []byte) (row inlineRow, err error) {
	if len(v) < 2 || v[0] != 0 {
		return row, errors.New("malformed row")
	}
	seq, n := binary.Uvarint(v[1:])
	if n <= 0 || int64(seq) < 0 || n != uvarintLen(seq) {
		return row, errors.New("malformed row")
	}
	return inlineRow{int64(seq), v[1+n:]}, nil
}

func (s Tx) inline(d artifact.Digest) (row inlineRow, ok bool, err error) {
	v := s.bucket(bucketInline).Get(d[:])
	if v == nil {
		return row, false, nil
	}

	row, err = parseInlineRow(v)
	if err != nil {
		return row, false, inlineDamaged(d, "%v", err)
	}
	if have := artifact.DigestOf(row.data); have != d { // a node serves no unverified byte
		return row, false, inlineDamaged(d, "the stored bytes have the digest %v", have)
	}
	return row, true, nil
}

func (s Tx) putInline(d artifact.Digest, seq int64, data []byte) error {
	if s.bucket(bucketInline).Get(d[:]) != nil {
		return nil
	}
	return s.bucket(bucketInline).Put(d[:], append(binary.AppendUvarint([]byte{0}, uint64(seq)), data...))
}

// HealInline repairs the inline bytes of d. If the row's seq is lost too, it uses that of m's
// manifest, which must name d.
func (s Tx) HealInline(d artifact.Digest, m module.Version, data []byte) error {
	old, err := parseInlineRow(s.bucket(bucketInline).Get(d[:]))
	if err != nil || s.bucket(bucketLeaves).Get(bigEndian(old.seq)) == nil {
		row, _, err := s.manifest(moduleKey(m))
		if err != nil {
			return err
		}
		old.seq = row.seq
	}
	return s.bucket(bucketInline).Put(d[:], append(binary.AppendUvarint([]byte{0}, uint64(old.seq)), data...))
}

// number reads a counter in bucket cfg, and count increments it.
func (s rows) number(key []byte) int64 {
	n, _ := binary.Uvarint(s.bucket(bucketConfig).Get(key))
	return int64(n)
}

func (s rows) count(key []byte) error {
	return s.bucket(bucketConfig).Put(key, binary.AppendUvarint(nil, uint64(s.number(key)+1)))
}

// DatabaseKey returns the key by which the cluster knows the database db; "" if it does not.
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

// trusted is like verifier, but returns a refusal in bad if the database is not trusted.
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
	stamp []byte // commit time, as in a leaf; stamp and note are valid in the transaction only
	note  []byte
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

// checked returns h if err is nil and h matches its note. It does not verify the signature again.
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

// head returns the head of exactly n records.
func (s checksums) head(db string, n int64) (h headRow, ok bool, err error) {
	k := append(headPrefix(db), bigEndian(n)...)
	v := s.tx.bucket(bucketHeads).Get(k)
	if v == nil {
		return h, false, nil
	}
	h, err = parseHeadRow(k, v)
	return h.checked(err, db)
}

// KnowsHead reports whether the signed tree head msg of db is committed. If msg is invalid, the
// result bad gives the reason.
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

// newest returns the largest head with fewer than below records.
func (s checksums) newest(db string, below int64) (h headRow, ok bool, err error) {
	k, v := s.newestRow(db, below)
	if k == nil {
		return h, false, nil
	}
	h, err = parseHeadRow(k, v)
	return h.checked(err, db)
}

// newestRow returns the unchecked row for newest; k is nil if there is none.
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

// frozen returns the first fork that is not acknowledged.
func (s checksums) frozen(db string) (fork artifact.Fork, ok bool, err error) {
	err = s.forks(db, func(_ []byte, row forkRow) error {
		if !row.acked && !ok {
			fork, ok = row.Fork, true
		}
		return nil
	})
	return fork, ok, err
}

func (s Tx) listing(path string) (l artifact.Listing, ok bool, err error) {
	v := s.bucket(bucketListings).Get([]byte(path))
	if v == nil {
		return l, false, nil
	}

	d := artifact.Decoder{Rest: v}
	l = decodeListing(&d)
	if err := d.End(); err != nil {
		return l, false, damaged(err, "listing of %s", path)
	}
	return l, true, nil
}

// CheckConfig checks the rows of bucket cfg. A malformed applied index must not pass for an absent
// one, or the log would be applied again from its first entry.
func (s Tx) CheckConfig() error {
	if err := s.bucket(bucketConfig).ForEach(checkConfigRow); err != nil {
		return err
	}
	return checkApplied(s)
}

func checkConfigRow(k, v []byte) error {
	if known, err := checkTableRow(k, v); known {
		if err != nil {
			err = fmt.Errorf("catalog row cfg %q = %x is malformed: %v", k, v, err)
		}
		return err
	}
	if string(k) == string(keyLevel) {
		if err := checkLevelRow(v); err != nil {
			return fmt.Errorf("catalog row cfg %q: %w", k, err)
		}
		return nil
	}

	ok := false
	switch string(k) {
	case string(keyFormat):
		ok = len(v) == 1 && v[0] == catalogFormat
	case string(keyApplied):
		ok = len(v) == 16 && binary.BigEndian.Uint64(v) > 0
	case string(keyMembers):
		ok = checkMembers(v)
	case string(keyMerkle):
		_, err := parseCompact(v)
		ok = err == nil
	case string(keyManifests), string(keyConflicts):
		n, _ := binary.Uvarint(v)
		ok = bytes.Equal(binary.AppendUvarint(nil, n), v)
	case string(keyRebalance):
		ok = validName(string(v))
	case string(keyClock):
		ok = checkClockRow(v)
	case string(keyBucket):
		_, err := parseBucketProgress(v)
		ok = err == nil
	case string(keyCluster):
		ok = len(v) > 0 && len(v) <= maxCluster
	default:
		return fmt.Errorf("catalog row cfg %q = %.100x is not known to this version of modmirror; if a later version wrote it, start that (docs/upgrade.md)",
			k, v)
	}

	if !ok {
		return fmt.Errorf("catalog row cfg %q = %x is malformed", k, v)
	}
	return nil
}

// checkTableRow checks a row of one of the tables in bucket cfg. known is false for other rows.
func checkTableRow(k, v []byte) (known bool, err error) {
	switch key := string(k); {
	case strings.HasPrefix(key, nodePrefix):
		_, err = parsePeer(k, v)
	case strings.HasPrefix(key, auditPrefix):
		_, err = parseAudit(k, v)
	case strings.HasPrefix(key, wasPrefix):
		_, err = parseFormerCluster(k, v)
	case strings.HasPrefix(key, afterPrefix):
		if key == afterPrefix || len(v) != 1 || v[0] != rowFormat {
			err = errors.New("malformed")
		}
	case strings.HasPrefix(key, gonePrefix):
		if !validName(key[len(gonePrefix):]) || len(v) != 1 || v[0] != rowFormat {
			err = errors.New("malformed")
		}
	default:
		return false, nil
	}
	return true, err
}

// checkMembers reports whether v is a valid members row. Raft panics on a malformed one.
func checkMembers(v []byte) (ok bool) {
	defer func() { ok = recover() == nil && ok }()
	conf := raft.DecodeConfiguration(bytes.Clone(v[8:]))
	for _, s := range conf.Servers {
		if s.ID == "" {
			return false
		}
	}
	return len(conf.Servers) > 0
}

// checkApplied returns an error unless the catalog is empty or has a plausible applied index.
func checkApplied(s Tx) error {
	if index, _ := s.Applied(); index > 0 {
		if _, at := s.Members(); at > index {
			return fmt.Errorf("the catalog ends at index %d, but its members are those of index %d", index, at)
		}
		return nil
	}

	empty := s.Cluster() == "" && s.bucket(bucketConfig).Get(keyMembers) == nil
	for _, name := range bucketsAt(s.Level()) {
		k, _ := s.bucket(name).Cursor().First()
		empty = empty && (k == nil || bytes.Equal(name, bucketConfig))
	}
	if !empty {
		return errors.New("the catalog does not say at which index it ends")
	}
	return nil
}

// Applied returns index and term of the last entry that is in the catalog.
func (s Tx) Applied() (index, term uint64) {
	v := s.bucket(bucketConfig).Get(keyApplied)
	if len(v) != 16 {
		return 0, 0
	}
	return binary.BigEndian.Uint64(v), binary.BigEndian.Uint64(v[8:])
}

func (s Tx) setApplied(index, term uint64) error {
	v := binary.BigEndian.AppendUint64(nil, index)
	return s.bucket(bucketConfig).Put(keyApplied, binary.BigEndian.AppendUint64(v, term))
}

// Members returns the last configuration that was applied, and the index of its entry.
func (s nodeTable) Members() (conf raft.Configuration, index uint64) {
	v := s.bucket(bucketConfig).Get(keyMembers)
	if len(v) < 8 {
		return conf, 0
	}
	return raft.DecodeConfiguration(bytes.Clone(v[8:])), binary.BigEndian.Uint64(v)
}

func (s nodeTable) setMembers(index uint64, data []byte) error {
	return s.bucket(bucketConfig).Put(keyMembers, append(binary.BigEndian.AppendUint64(nil, index), data...))
}

// Cluster returns the id of the cluster; "" as long as it is not known.
func (s Tx) Cluster() string { return string(s.bucket(bucketConfig).Get(keyCluster)) }
