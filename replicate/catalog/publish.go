package catalog

import (
	"bytes"
	"crypto/sha256"
	"errors"

	"modmirror/mirror/artifact"
)

// applyPublish verifies a publication and adds it to the catalog. The reclaimed argument is
// explained at [retention.admit].
func (s Tx) applyPublish(p artifact.Publication, reclaimed int64) (Result, error) {
	m := p.Manifest
	if err := checkManifest(m); err != nil {
		return Result{Err: err}, nil
	}
	if res, err := s.checksums().checkRecord(m.Record); err != nil || res.Err != nil {
		return res, err
	}
	return s.add(p, reclaimed)
}

// add commits the new parts of p, whose record the caller has checked. For the first publication
// of a private version, it also appends the record to the own log.
func (s Tx) add(p artifact.Publication, reclaimed int64) (Result, error) {
	m := p.Manifest
	if res, err := s.retention().admit(m, reclaimed); err != nil || res.Err != nil {
		return res, err
	}

	lookup := func(d artifact.Digest) ([]byte, bool, error) {
		row, ok, err := s.inline(d)
		return row.data, ok, err
	}
	if bad, err := checkParts(p, lookup); err != nil || bad != nil {
		return Result{Err: bad}, err
	}

	key := moduleKey(m.Module)
	old, ok, err := s.manifest(key)
	if err != nil {
		return Result{}, err
	}

	merged := m
	if ok {
		merged, err = old.Merge(m)
		if errors.Is(err, artifact.ErrConflict) {
			return Result{Err: err, Manifest: old.Manifest}, s.putConflict(key, old.Manifest, m)
		}
		if err != nil {
			return Result{Err: err}, nil
		}
		if sameParts(merged, old.Manifest) {
			return Result{Manifest: old.Manifest}, nil
		}
	} else if res, err := s.ownDB().admit(m); err != nil || res.Err != nil {
		return res, err
	}

	if merged.Record.IsOwn() && merged.Record.TreeSize == 0 {
		if merged.Record, err = s.ownDB().logPrivate(merged); err != nil {
			return Result{}, err
		}
	}

	seq, err := s.putManifest(merged, !ok)
	if err != nil {
		return Result{}, err
	}
	if p.Info != nil && merged.Info == m.Info {
		err = s.putInline(m.Info.Digest, seq, p.Info)
	}
	if p.Mod != nil && merged.Mod == m.Mod {
		err = errors.Join(err, s.putInline(m.Mod.Digest, seq, p.Mod))
	}
	return Result{Manifest: merged}, err
}

func sameParts(m, n artifact.Manifest) bool {
	return m.Info == n.Info && m.Mod == n.Mod && m.Zip == n.Zip
}

// checkRecord checks the proof of r against the committed head of size r.TreeSize.
func (s checksums) checkRecord(r artifact.Record) (Result, error) {
	if r.IsOwn() {
		return s.tx.ownDB().checkLogged(r)
	}
	if v, bad, err := s.trusted(r.Database); v == nil {
		return Result{Err: bad}, err
	}
	if _, isFrozen, err := s.frozen(r.Database); err != nil || isFrozen {
		return frozen(r.Database), err
	}

	head, ok, err := s.head(r.Database, r.TreeSize)
	if err != nil {
		return Result{}, err
	}
	if !ok {
		return refused("record %d of %s refers to a tree of %d records, whose head is not committed",
			r.ID, r.Database, r.TreeSize), nil
	}
	return Result{Err: r.Check(head.Hash)}, nil
}

// maxConflicts is the maximum number of conflicts recorded for one module version.
const maxConflicts = 16

// putConflict permanently records a committed manifest and the refused manifest that contradicts
// it. A conflict that is already recorded is not stored again.
func (s Tx) putConflict(key []byte, committed, refused artifact.Manifest) error {
	a, err := committed.AppendBinary(nil)
	if err != nil {
		return err
	}
	b, err := refused.AppendBinary(nil)
	if err != nil {
		return err
	}

	prefix := append(bytes.Clone(key), 0)
	sum := sha256.Sum256(b)
	id := append(bytes.Clone(prefix), sum[:]...)
	if s.bucket(bucketConflicts).Get(id) != nil {
		return nil
	}

	n := 0
	for range withPrefix(s.bucket(bucketConflicts), prefix) {
		n++
	}
	if n >= maxConflicts {
		return nil
	}

	if err := s.bucket(bucketConflicts).Put(id, artifact.AppendString(artifact.AppendString(nil, a), b)); err != nil {
		return err
	}
	return s.increment(keyConflicts)
}

func (s Tx) applyListing(l artifact.Listing) (Result, error) {
	if err := checkListing(l); err != nil {
		return Result{Err: err}, nil
	}

	old, _, err := s.listing(l.Path)
	if err != nil {
		return Result{}, err
	}
	merged, changed := mergeListing(old, l)
	if !changed {
		return Result{}, nil
	}

	v, err := appendListing(nil, merged)
	if err != nil {
		return Result{Err: err}, nil
	}

	s.modules.begin(l.Path)
	return Result{Listed: l.Path}, s.bucket(bucketListings).Put([]byte(l.Path), v)
}
