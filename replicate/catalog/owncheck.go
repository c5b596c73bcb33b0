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

// logRecord returns nil for a row of bucketLog that is an undamaged record.
func logRecord(key, value []byte) error {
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
	if hashes, err := tlog.StoredHashes(row.ID, row.Text(), tree); err != nil || !slices.Equal(hashes[1:], row.subtrees) {
		return cmp.Or(err, errors.New("the records do not lead to its hashes"))
	}
	return s.checkVouched(row)
}

// checkVouched compares a record with the rest of the catalog. The proof of a version that was only looked up is not kept: it would be four
// times as large as the record.
func (s ownDB) checkVouched(row logRow) error {
	l := row.Logged
	m, published, err := s.tx.manifest(moduleKey(l.Module))
	switch {
	case err != nil:
		return err
	case published && !hasSums(l, m.ZipSum, m.ModSum), l.IsPrivate() && !row.adopted && (!m.Record.IsOwn() || m.Record.ID != l.ID):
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
		return cmp.Or(err, fmt.Errorf("the head of %.300q with %d records is not committed", l.Source.Database, l.Source.TreeSize))
	}
	if indexed, _, err := s.tx.ownTree().indexed(l.Module); indexed != l {
		return cmp.Or(err, errors.New("the index does not lead to it"))
	}
	return nil
}

func (k *checker) indexRow(key, _ []byte) error {
	_, _, err := k.tx.ownTree().neighbors(append(bytes.Clone(key), 0))
	if err == nil && !bytes.Equal(key, keyIndexStart) {
		var row logRow
		if row, err = k.tx.ownTree().row(indexID(key)); err == nil && (row.IsPrivate() && !row.adopted || !bytes.HasPrefix(key, indexHash(row.Module))) {
			err = errors.New("its record is of another version")
		}
	}
	if err != nil {
		return k.bad("index row %x: %w", key, err)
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

// lacksName returns a name of have that is missing or older in s, or "".
func (s ownDB) lacksName(have ownDB) string {
	known, _ := have.names() // damaged rows are repaired by the received catalog
	got, _ := s.names()

	for i, n := range known {
		if i >= len(got) || got[i].Key != n.Key || got[i].Tree.N < n.Tree.N || n.Retired && !got[i].Retired {
			return n.Name
		}
	}
	return ""
}
