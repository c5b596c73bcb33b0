package catalog

import (
	"cmp"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// checkKeyRow checks that a row of bucketKeys holds a verifier key of the named checksum database.
func (k *checker) checkKeyRow(name, key []byte) error {
	verifier, err := k.tx.checksums().verifier(string(name))
	if err != nil || verifier == nil || verifier.Name() != string(name) {
		return k.report("key of database %q: %q is not one (%v)", name, key, err)
	}
	return nil
}

// checkHeadRow checks the signature, size, root hash and commit time of a stored tree head.
func (k *checker) checkHeadRow(key, value []byte) error {
	// The key is the database's name, the byte 0, and the tree size in eight bytes.
	const suffixLen = 1 + 8
	nameLen := len(key) - suffixLen
	row, err := parseHeadRow(key, value)
	if err != nil || nameLen < 1 || key[nameLen] != 0 {
		return k.report("tree head %q: malformed row", key)
	}

	db := string(key[:nameLen])
	verifier, err := k.tx.checksums().verifier(db)
	if err != nil || verifier == nil {
		return k.report("tree head of %q with %d records: the database is not trusted (%v)", db, row.N, err)
	}

	tree, err := artifact.OpenTreeHead(verifier, row.note)
	if err != nil {
		return k.report("tree head of %s with %d records: %w", db, row.N, err)
	}
	if tree != row.Tree {
		return k.report("tree head of %s with %d records and root %v: the signed note says %d and %v",
			db, row.N, row.Hash, tree.N, tree.Hash)
	}
	if err := k.tx.checksums().checkHeadTime(db, row); err != nil {
		return k.report("tree head of %s with %d records: %w", db, row.N, err)
	}
	return nil
}

// checkManifestRow checks a manifest against its Merkle leaf, its checksum record and its files.
func (k *checker) checkManifestRow(key, value []byte) error {
	row, err := parseManifestRow(value)
	if err != nil {
		return k.report("manifest %q: %w", key, err)
	}
	m := row.Manifest
	if string(moduleKey(m.Module)) != string(key) {
		return k.report("manifest %q is that of %s", key, m.Module)
	}

	published := m
	if d, err := k.tx.retention().lastDrop(key); err == nil && m.Zip.IsZero() {
		// A valid manifest needs at least one artifact. The dropped zip may have been the only one,
		// so put it back for this check.
		published.Zip = d.zip
	}
	if err := checkManifest(published); err != nil {
		return k.report("manifest of %s: %w", m.Module, err)
	}

	enc, err := m.AppendBinary(nil)
	if err != nil {
		return k.report("manifest of %s: %w", m.Module, err)
	}
	if !k.tx.matchesLeaf(row.seq, key, enc) {
		if err := k.report("manifest of %s does not match leaf %d of the Merkle tree", m.Module, row.seq); err != nil {
			return err
		}
	}

	if err := k.checkRecord(m); err != nil {
		return err
	}
	if k.checkInlineFiles != nil {
		return k.checkInlineFiles(m)
	}
	return k.checkInfoAndMod(m)
}

// checkRecord checks the proof that m's record is in a checksum database or the cluster's own log.
func (k *checker) checkRecord(m artifact.Manifest) error {
	r := m.Record
	if r.IsOwn() {
		if res, err := k.tx.ownDB().checkInclusion(r); err != nil || res.Err != nil {
			return k.report("manifest of %s: %w", m.Module, cmp.Or(err, res.Err))
		}
		return nil
	}

	head, ok, err := k.tx.checksums().head(r.Database, r.TreeSize)
	if err != nil || !ok {
		return k.report("manifest of %s: tree head of %s with %d records is missing (%v)",
			m.Module, r.Database, r.TreeSize, err)
	}
	if err := r.Check(head.Hash); err != nil {
		return k.report("manifest of %s: %w", m.Module, err)
	}
	return nil
}

// checkInfoAndMod checks the info and go.mod of m, if they are stored in the catalog itself.
func (k *checker) checkInfoAndMod(m artifact.Manifest) error {
	for _, kind := range []artifact.Kind{artifact.Info, artifact.Mod} {
		ref := m.Ref(kind)
		if !isInline(ref) {
			continue
		}

		row, ok, err := k.tx.inline(ref.Digest)
		if err == nil && !ok {
			err = inlineDamaged(ref.Digest, "the catalog does not hold its bytes")
		}
		if err == nil {
			err = checkPart(m, kind, ref, row.data)
		}
		if err != nil {
			if err := k.report("%s of %s: %w", kind, m.Module, err); err != nil {
				return err
			}
		}
	}
	return nil
}

// checkInlineRow checks that a file stored in the catalog matches its digest, and that the manifest
// which added it still refers to it.
func (k *checker) checkInlineRow(key, value []byte) error {
	row, err := parseInlineRow(value)
	if err != nil || len(key) != len(artifact.Digest{}) {
		return k.report("inline bytes %x: malformed row", key)
	}

	d := artifact.Digest(key)
	if have := artifact.DigestOf(row.data); have != d {
		if err := k.report("inline bytes %v have the digest %v", d, have); err != nil {
			return err
		}
	}

	if l, err := k.tx.leaf(row.seq); err == nil {
		m, ok, err := k.tx.manifest(l.key)
		refersToRow := m.Info.Digest == d || m.Mod.Digest == d
		if err == nil && ok && refersToRow {
			return nil
		}
	}
	return k.report("inline bytes %v belong to no manifest", d)
}

// checkConflictRow checks that a row of bucketConflicts holds two manifests that contradict each
// other.
func (k *checker) checkConflictRow(key, value []byte) error {
	d := codec.Decoder{Rest: value}
	a, b := d.Bytes(), d.Bytes()
	var committed, refused artifact.Manifest
	if err := errors.Join(d.End(), committed.UnmarshalBinary(a), refused.UnmarshalBinary(b)); err != nil {
		return k.report("conflict %q: %w", key, err)
	}

	if _, err := committed.Merge(refused); !errors.Is(err, artifact.ErrConflict) {
		return k.report("conflict %q: its two sides do not contradict each other (%v)", key, err)
	}
	return nil
}

// checkForkRow checks that a row of bucketForks proves a fork of a trusted checksum database.
func (k *checker) checkForkRow(key, value []byte) error {
	row, err := parseForkRow(value)
	if err != nil {
		return k.report("evidence of a fork %q: %w", key, err)
	}

	verifier, err := k.tx.checksums().verifier(row.Database)
	if err != nil || verifier == nil {
		return k.report("evidence of a fork of %q: the database is not trusted (%v)", row.Database, err)
	}
	if err := row.Check(verifier); err != nil {
		return k.report("evidence of a fork of %s: %w", row.Database, err)
	}
	return nil
}

func (k *checker) checkListingRow(key, _ []byte) error {
	l, _, err := k.tx.listing(string(key))
	if err == nil && l.Path != string(key) {
		err = fmt.Errorf("it is that of %s", l.Path)
	}
	if err == nil {
		err = checkListing(l)
	}
	if err != nil {
		return k.report("listing of %q: %w", key, err)
	}
	return nil
}
