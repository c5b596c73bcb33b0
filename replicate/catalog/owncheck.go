package catalog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// checkLogRow checks a row of bucketLog (the cluster's own log of checksum records) against the
// stored tree hashes, the manifests and the index of versions.
func (k *checker) checkLogRow(key, value []byte) error {
	if err := k.tx.ownDB().checkRow(key, value); err != nil {
		return k.report("row %x of the log of private versions: %w", key, err)
	}
	return nil
}

// checkLogRecord returns an error unless a row of bucketLog is an undamaged record.
func checkLogRecord(key, value []byte) error {
	_, err := parseLogRow(key, value)
	return err
}

func (s ownDB) checkRow(key, value []byte) error {
	tree := s.tx.ownTree()
	end, err := tree.meta()
	if err != nil {
		return err
	}
	if bytes.Equal(key, keyLogMeta) {
		// This row holds the log's size, not a record. Check that the last record exists.
		if end.size > 0 {
			_, err = tree.row(end.size - 1)
		}
		return err
	}

	row, err := parseLogRow(key, value)
	switch {
	case err != nil:
		return err
	case row.ID >= end.size:
		return fmt.Errorf("the log has only %d records", end.size)
	case row.ID > 0 && s.tx.bucket(bucketLog).Get(bigEndian(row.ID-1)) == nil:
		return errors.New("the record before it is missing")
	}

	hashes, err := tlog.StoredHashes(row.ID, row.Text(), tree)
	if err != nil {
		return err
	}
	// hashes[0] is the hash of the record itself, which the row does not store.
	if !slices.Equal(hashes[1:], row.subtrees) {
		return errors.New("the records do not lead to its hashes")
	}
	return s.checkAgainstCatalog(row)
}

// checkAgainstCatalog checks that a record in the cluster's own log is consistent with the rest of
// the catalog. For a version that was looked up but never published, the inclusion proof cannot be
// checked. That proof is not stored, because it would be four times the size of the record.
func (s ownDB) checkAgainstCatalog(row logRow) error {
	record := row.Logged
	m, published, err := s.tx.manifest(moduleKey(record.Module))
	if err != nil {
		return err
	}

	needsManifest := record.IsPrivate() && !row.adopted
	hasManifest := m.Record.IsOwn() && m.Record.ID == record.ID
	contradictsManifest := published && !hasSums(record, m.ZipSum, m.ModSum)
	if contradictsManifest || needsManifest && !hasManifest {
		return fmt.Errorf("no manifest has the sums %.300q", record.Text())
	}

	if row.adopted {
		return s.checkAdoptedRecord(record)
	}
	if record.IsPrivate() {
		return nil
	}
	return s.checkPublicRecord(record)
}

// checkAdoptedRecord checks a record that was recovered from an object store after a restore. The
// index in [bucketIndex] must map its module version to a record with the same sums.
func (s ownDB) checkAdoptedRecord(record artifact.Logged) error {
	found, _, err := s.tx.ownTree().lookup(record.Module)
	if err != nil {
		return err
	}
	if !hasSums(record, found.ZipSum, found.ModSum) {
		return errors.New("the index does not lead to its sums")
	}
	return nil
}

// checkPublicRecord checks a record that was copied from a public checksum database. The tree head
// that it was verified against must be committed, and [bucketIndex] must map the module version to
// this record. A replacement must have the sums of the first record.
func (s ownDB) checkPublicRecord(record artifact.Logged) error {
	source := record.Source
	_, ok, err := s.tx.checksums().head(source.Database, source.TreeSize)
	if err != nil {
		return err
	}
	if !ok {
		return fmt.Errorf("the head of %.300q with %d records is not committed", source.Database, source.TreeSize)
	}

	all, err := s.tx.ownTree().lookupAll(record.Module)
	if err != nil {
		return err
	}
	if !slices.Contains(all, record) {
		return errors.New("the index does not lead to it")
	}
	if !hasSums(record, all[0].ZipSum, all[0].ModSum) {
		return fmt.Errorf("record %d has other sums for its version", all[0].ID)
	}
	return nil
}

func (k *checker) checkIndexRow(key, _ []byte) error {
	if err := k.tx.ownTree().checkIndexRow(key); err != nil {
		return k.report("index row %x: %w", key, err)
	}
	return nil
}

// checkIndexRow checks a row of bucketIndex, and the record that it points to.
func (s ownTree) checkIndexRow(key []byte) error {
	// Looking up the position just after key verifies the checksum that links this row to the next.
	justAfter := append(bytes.Clone(key), 0)
	_, _, err := s.neighbors(justAfter)
	if err != nil || bytes.Equal(key, keyIndexStart) {
		return err
	}

	row, err := s.row(indexID(key))
	if err != nil {
		return err
	}
	belongsInIndex := !row.IsPrivate() || row.adopted
	if !belongsInIndex || !bytes.HasPrefix(key, indexHash(row.Module)) {
		return errors.New("its record is of another version")
	}
	return nil
}

// checkNameRow checks that the tree head in a row of bucketNames is correctly signed, and matches
// the cluster's own log.
func (k *checker) checkNameRow(key, _ []byte) error {
	s := k.tx.ownDB()
	all, err := s.names()
	if err != nil {
		return k.report("%w", err)
	}

	name, tree, err := openOwnHead(all[fromBigEndian(key)].OwnHead)
	if err != nil {
		return k.report("%w", err)
	}
	if res, err := s.checkOwnTree(name, tree); err != nil || res.Err != nil {
		return k.report("%w", cmp.Or(err, res.Err))
	}
	return nil
}

// firstOutdatedName compares s, a received catalog, with the node's current one. It returns a
// checksum database name that is missing or out of date in s, or "" if there is none.
func (s ownDB) firstOutdatedName(local ownDB) string {
	known, _ := local.names() // ignore damage, since the received catalog will replace these rows
	incoming, _ := s.names()

	for i, n := range known {
		if i >= len(incoming) || incoming[i].Key != n.Key {
			return n.Name
		}
		if incoming[i].Tree.N < n.Tree.N || n.Retired && !incoming[i].Retired {
			return n.Name
		}
	}
	return ""
}
