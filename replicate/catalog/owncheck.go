package catalog

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/sumdb/tlog"
)

// logRow checks a row of bucketLog against its hashes, the manifests and the index.
func (k *checker) logRow(key, value []byte) error {
	if err := k.tx.ownDB().checkRow(key, value); err != nil {
		return k.bad("row %x of the cluster's own log: %w", key, err)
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
	end, err := tree.end()
	if bytes.Equal(key, keyLogEnd) || err != nil {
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
	if err != nil || !slices.Equal(hashes[1:], row.subtrees) {
		return cmp.Or(err, errors.New("the records do not lead to its hashes"))
	}
	return s.checkVouched(row)
}

// checkVouched checks that a record in the cluster's own log is consistent with the rest of the
// catalog. For a version that was looked up but never published, the inclusion proof cannot be
// checked. It is not stored, because it would be four times the size of the record.
func (s ownDB) checkVouched(row logRow) error {
	l := row.Logged
	m, published, err := s.tx.manifest(moduleKey(l.Module))
	if err != nil {
		return err
	}

	needsManifest := l.IsPrivate() && !row.adopted
	hasManifest := m.Record.IsOwn() && m.Record.ID == l.ID
	switch {
	case published && !hasSums(l, m.ZipSum, m.ModSum), needsManifest && !hasManifest:
		return fmt.Errorf("no manifest has the sums %.300q", l.Text())
	case row.adopted:
		if first, _, err := s.tx.ownTree().indexed(l.Module); !hasSums(l, first.ZipSum, first.ModSum) {
			return cmp.Or(err, errors.New("the index does not lead to its sums"))
		}
		return nil
	case l.IsPrivate():
		return nil
	}

	if _, ok, err := s.tx.checksums().head(l.Source.Database, l.Source.TreeSize); !ok {
		return cmp.Or(err, fmt.Errorf("the head of %.300q with %d records is not committed",
			l.Source.Database, l.Source.TreeSize))
	}
	if indexed, _, err := s.tx.ownTree().indexed(l.Module); indexed != l {
		return cmp.Or(err, errors.New("the index does not lead to it"))
	}
	return nil
}

func (k *checker) indexRow(key, _ []byte) error {
	if err := k.tx.ownTree().checkIndexRow(key); err != nil {
		return k.bad("index row %x: %w", key, err)
	}
	return nil
}

// checkIndexRow checks a row of bucketIndex, and the record that it points to.
func (s ownTree) checkIndexRow(key []byte) error {
	_, _, err := s.neighbors(append(bytes.Clone(key), 0))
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

func (k *checker) nameRow(key, _ []byte) error {
	s := k.tx.ownDB()
	all, err := s.names()
	if err != nil {
		return k.bad("%w", err)
	}

	name, tree, err := openOwnHead(all[fromBigEndian(key)].OwnHead)
	if err != nil {
		return k.bad("%w", err)
	}
	if res, err := s.checkOwnTree(name, tree); err != nil || res.Err != nil {
		return k.bad("%w", cmp.Or(err, res.Err))
	}
	return nil
}

// lacksName compares s, a received catalog, with the node's current one. It returns a checksum
// database name that is missing or out of date in s, or "" if there is none.
func (s ownDB) lacksName(have ownDB) string {
	known, _ := have.names() // ignore damage, since the received catalog will replace these rows
	got, _ := s.names()

	for i, n := range known {
		if i >= len(got) || got[i].Key != n.Key {
			return n.Name
		}
		if got[i].Tree.N < n.Tree.N || n.Retired && !got[i].Retired {
			return n.Name
		}
	}
	return ""
}
