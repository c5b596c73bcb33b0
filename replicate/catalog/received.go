package catalog

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"slices"

	"go.etcd.io/bbolt"

	"modmirror/mirror/artifact"
)

// CheckReceived validates a catalog snapshot from the leader, which is trusted no more than log
// entries are. The snapshot must be intact, belong to this cluster, extend to the given log index,
// and contain everything in this node's catalog. An older snapshot would undo entries that this
// node has acknowledged.
func (c *DB) CheckReceived(path string, index uint64) error {
	if err := CheckPages(path); err != nil {
		return err
	}
	db, err := openDB(path, true)
	if err != nil {
		return err
	}

	err = Safely(true, func() error {
		return db.View(func(tx *bbolt.Tx) error {
			if err := c.checkReplacement(newTx(tx), index); err != nil {
				return err
			}
			return checkRows(newTx(tx))
		})
	})
	return errors.Join(err, db.Close())
}

// checkReplacement returns an error unless the received catalog extends to the expected log index
// and can safely replace c.
func (c *DB) checkReplacement(got Tx, want uint64) error {
	if index, _ := got.Applied(); index < want {
		return fmt.Errorf("it ends at index %d, not at %d", index, want)
	}

	return c.View(func(have Tx) error {
		if index, _ := have.Applied(); index > want {
			return fmt.Errorf("it ends at index %d, and %d is applied here", want, index)
		}
		if a, b := have.Cluster(), got.Cluster(); a != "" && b != "" && a != b {
			return fmt.Errorf("it is of cluster %s, this node is of cluster %s: %w", b, a, artifact.ErrRefused)
		}
		return checkContains(got, have)
	})
}

// receivedChecker runs fsck's row checks on a catalog received from another node. Speed matters,
// because the node is waiting and the file may not fit in memory, so it reads each bbolt bucket
// once, in order. Rather than look up each manifest's files, it collects their digests and checks
// them in one pass.
type receivedChecker struct {
	*checker
	seed maphash.Seed
	// wanted lists the files that the manifests expect to find in bucketInline. It is sorted by
	// digest before that bucket is read, so the two can be compared in one pass.
	wanted []wantedBytes
	next   int // index of the first element of wanted that has not been found yet
}

// wantedBytes describes an info or go.mod that a manifest refers to, and that must therefore be in
// bucketInline.
type wantedBytes struct {
	// digest is the first half of the file's digest. With a shorter prefix, an attacker could craft
	// a collision that makes nodes refuse the catalog.
	digest [16]byte
	size   uint32
	// info is a hash of the version that a .info file must contain. It is 0 for a go.mod file.
	info uint32
}

// checkRows returns the first problem of a received catalog.
func checkRows(s Tx) (first error) {
	k := &checker{tx: s, ctx: context.Background(), yield: func(err error) bool { first = err; return false }}
	k.each = k.rows
	r := &receivedChecker{checker: k, seed: maphash.MakeSeed()}
	k.inlineOf = r.want

	err := k.run(r.inlineRow)
	if err == nil && r.next < len(r.wanted) {
		err = fmt.Errorf("inline bytes %x… are missing: %w", r.wanted[r.next].digest, artifact.ErrDamaged)
	}
	return cmp.Or(first, err)
}

// want adds m's inline info and go.mod to r.wanted.
func (r *receivedChecker) want(m artifact.Manifest) error {
	if isInline(m.Mod) {
		if sum := artifact.ModSumOf(m.Mod.Digest); sum != m.ModSum {
			return r.bad("go.mod of %s has the sum %s, the checksum database says %s", m.Module, sum, m.ModSum)
		}
		r.wanted = append(r.wanted, wantedBytes{[16]byte(m.Mod.Digest[:16]), uint32(m.Mod.Size), 0})
	}
	if isInline(m.Info) {
		version := r.hash(m.Module.Version)
		r.wanted = append(r.wanted, wantedBytes{[16]byte(m.Info.Digest[:16]), uint32(m.Info.Size), version})
	}
	return nil
}

func isInline(ref artifact.Ref) bool { return !ref.IsZero() && ref.Size <= artifact.MaxInline }

func (r *receivedChecker) hash(version string) uint32 {
	return max(uint32(maphash.String(r.seed, version)), 1)
}

// inlineRow checks a file stored in the catalog against its digest and against the manifests that
// refer to it.
func (r *receivedChecker) inlineRow(key, value []byte) error {
	if r.next == 0 {
		slices.SortFunc(r.wanted, func(a, b wantedBytes) int { return bytes.Compare(a.digest[:], b.digest[:]) })
	}

	row, err := parseInlineRow(value)
	if err != nil || len(key) != len(artifact.Digest{}) {
		return r.bad("inline bytes %x: malformed row", key)
	}
	d := artifact.Digest(key)
	if have := artifact.DigestOf(row.data); have != d {
		return r.bad("inline bytes %v have the digest %v", d, have)
	}

	first, at := r.next, [16]byte(key)
	for ; r.next < len(r.wanted) && r.wanted[r.next].digest == at; r.next++ {
		w := r.wanted[r.next]
		if int(w.size) != len(row.data) {
			return r.bad("inline bytes %v have the size %d, but a manifest says %d", d, len(row.data), w.size)
		}
		if w.info == 0 {
			continue
		}
		if version, err := checkInfo(row.data); err != nil || r.hash(version) != w.info {
			return r.bad("info %v is of version %q, and named by a manifest of another one (%v)", d, version, err)
		}
	}

	if r.next == first {
		return r.bad("inline bytes %v belong to no manifest, or some before them are missing", d)
	}
	return nil
}

// checkContains returns an error unless the received catalog s contains everything in this node's
// catalog: keys, tree heads, forks, the own log and all changes. Otherwise, installing s could
// change published artifacts. If this node's catalog is the faulty one, the operator must reset the
// node.
func checkContains(s, have Tx) error {
	if err := checkContainsRows(s, have); err != nil {
		return err
	}
	if name := s.ownDB().lacksName(have.ownDB()); name != "" {
		return notContained("the head of %s", name)
	}
	return checkContainsChanges(s, have)
}

func notContained(format string, args ...any) error {
	const advice = "see modmirror cluster status; " +
		"if this node is the one that is wrong: modmirror cluster reset --keep-blobs"
	return fmt.Errorf("it does not contain what this node knows: %s: %s: %w",
		fmt.Sprintf(format, args...), advice, artifact.ErrRefused)
}

// checkContainsRows checks that the received catalog s includes all of this node's keys, tree
// heads, forks and own log records. Such rows are never deleted.
func checkContainsRows(s, have Tx) error {
	own := &checker{tx: have, yield: func(error) bool { return false }}
	permanent := []struct {
		name  []byte
		what  string
		value bool // whether to compare values as well as keys
		check func(k, v []byte) error
	}{
		{bucketKeys, "key of the checksum database", true, own.key},
		{bucketHeads, "tree head", true, own.treeHead},
		{bucketForks, "evidence of a fork", false, own.fork},
		{bucketLog, "record of the cluster's own log", true, checkLogRecord},
	}

	for _, b := range permanent {
		if have.bucket(b.name) == nil {
			continue // the bucket does not exist at this node's feature level
		}

		c := have.bucket(b.name).Cursor()
		for k, v := c.First(); k != nil; k, v = c.Next() {
			got := s.get(b.name, k)
			known := got != nil && (!b.value || bytes.Equal(got, v))
			// A difference is an error only if our own copy of the row is intact.
			if !known && b.check(k, v) == nil {
				return notContained("%s %.200q", b.what, k)
			}
		}
	}
	return nil
}

// checkContainsChanges checks that the received catalog s includes all of this node's changes and
// does not contradict any of its manifests.
func checkContainsChanges(s, have Tx) error {
	root, err := have.merkle()
	if err != nil {
		// Our own Merkle tree is corrupt, so there is nothing to compare with. Installing the
		// received catalog will repair it.
		return nil
	}

	// This node's Merkle tree must be a prefix of the received one.
	var tree compactTree
	c := s.bucket(bucketLeaves).Cursor()
	k, v := c.First()
	for ; k != nil && tree.size < root.size; k, v = c.Next() {
		l, err := parseLeaf(k, v)
		if err != nil {
			return err
		}
		tree.add(l.hash)
	}
	if tree.size != root.size || tree.root() != root.root() {
		return notContained("the root of %d changes is %v here, and %v there", root.size, root.root(), tree.root())
	}

	// Later changes may only add to a manifest, or drop its zip.
	for ; k != nil; k, v = c.Next() {
		l, err := parseLeaf(k, v)
		if err != nil {
			return err
		}
		old, known, err := have.manifest(l.key)
		if err != nil || !known {
			continue // this node has no intact manifest to compare with
		}
		now, _, err := s.manifest(l.key)
		if err != nil {
			return err
		}

		if d, err := s.retention().drop(l.key); err == nil && d.seq > old.seq {
			old.Zip = artifact.Ref{}
		}
		if merged, err := old.Merge(now.Manifest); err != nil || !sameParts(merged, now.Manifest) {
			return notContained("the manifest of %s", old.Module)
		}
	}
	return nil
}
