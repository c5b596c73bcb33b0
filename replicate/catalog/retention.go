package catalog

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// retention implements the ways in which a zip leaves the catalog: it is dropped to free disk space
// or because it is lost, or an operator removes its version.
//
// A drop is an ordinary change: it appends a leaf whose manifest has no zip, so the Merkle tree
// stays append-only. Pulls, scrub, fsck and backups work from manifests and need no special
// handling. The info, go.mod and record are kept, so a zip that is fetched again must have the same
// sum.
//
// Nodes erase a dropped zip right away. This could race with publishing it again: a node might ack
// the zip (confirm that it is on disk) and then erase it. Publishing a dropped zip again therefore
// takes two steps:
//
//	stored ── drop ──> dropped ── reclaim ──> reclaimed ── republish ──> stored
//
// A node erases a zip only while its catalog says "dropped". The publisher commits the reclaim
// before it asks for acks, and a node applies the reclaim before it sends its ack. The
// republication names the drop that was reclaimed. Apply refuses all other publications of the zip,
// because their acks may be older than an erasure. A removed version cannot be reclaimed.
type retention struct{ tx Tx }

// CheckRemoval returns an error that matches [artifact.ErrPolicy] if r is malformed.
func CheckRemoval(r artifact.Removal) error {
	m := r.Module
	var err error
	switch {
	case len(moduleKey(m)) > MaxAuditReason-artifact.MaxRemovalReason-len(": "):
		err = fmt.Errorf("the module path %.100q is too long", m.Path)
	case m.Version == "" || module.CanonicalVersion(m.Version) != m.Version:
		err = fmt.Errorf("%.100q is not an exact version, such as v1.2.3", m.Version)
	case len(r.Reason) > artifact.MaxRemovalReason:
		err = reasonTooLong(r.Reason, artifact.MaxRemovalReason)
	case r.Reason == "" || !isPlain(r.Reason):
		err = fmt.Errorf("the reason must be one line of 1 to %d bytes", artifact.MaxRemovalReason)
	case r.By == "" || len(r.By) > maxAuditField || !isPlain(r.By):
		err = fmt.Errorf("the operator's name %.100q must be one line of 1 to %d bytes", r.By, maxAuditField)
	default:
		err = module.Check(m.Path, m.Version)
	}

	if err != nil {
		return artifact.Rejected("%v", err)
	}
	return nil
}

// applyRemoval removes a version, replaces the reason for its removal, or undoes the removal.
func (s retention) applyRemoval(c RemovalCommand) (Result, error) {
	if err := CheckRemoval(c.Removal); err != nil {
		return Result{Err: err}, nil
	}
	key := moduleKey(c.Module)
	removals := s.tx.bucket(bucketRemovals)
	// There is nothing to undo if the version is not removed, for example when the command is
	// retried.
	if c.Undo && removals.Get(key) == nil {
		return Result{}, nil
	}

	entry := Audit{Time: c.Time, Actor: c.By, Action: ActionRemove, Reason: c.Module.String() + ": " + c.Reason}
	if c.Undo {
		entry.Action = ActionUndoRemove
	}
	if res, err := s.tx.applyAudit(entry); err != nil || res.Err != nil {
		return res, err
	}

	// Call dropZip even when undoing a removal. It stores a new revision of the manifest, which
	// makes the version reappear in the feed.
	row, known, err := s.tx.manifest(key)
	if err == nil && known {
		err = s.dropZip(row.Manifest)
	}
	if err != nil {
		return Result{}, err
	}

	res := Result{Retention: true, Manifest: row.Manifest}
	if c.Undo {
		return res, removals.Delete(key)
	}
	return res, removals.Put(key, appendRemoval(nil, c.Removal))
}

// applyDrop drops a zip from the catalog to free disk space. It does so only if the zip can be
// fetched again, and has not been used since the proposing node selected it for eviction.
func (s retention) applyDrop(c DropCommand) (Result, error) {
	row, known, err := s.tx.manifest(moduleKey(c.Module))
	if err != nil {
		return Result{}, err
	}
	if !known || row.Zip.IsZero() {
		return stale("evict %s: its zip is not stored", c.Module), nil
	}
	if row.Record.IsOwn() {
		return invalid("a private version is never evicted"), nil
	}
	if _, isFrozen, err := s.tx.checksums().unackedFork(row.Record.Database); err != nil || isFrozen {
		return refusedAsFrozen(row.Record.Database), err
	}

	used, err := s.lastUsed(row)
	if err != nil {
		return Result{}, err
	}
	if used.UnixMicro() > c.Used {
		return stale("evict %s: it was requested meanwhile", c.Module), nil
	}
	return Result{Retention: true}, s.dropZip(row.Manifest)
}

// dropZip stores a new revision of manifest m without its zip. If m has or ever had a zip, it also
// marks the zip for erasure on all nodes.
func (s retention) dropZip(m artifact.Manifest) error {
	key := moduleKey(m.Module)
	drop, err := s.lastDrop(key)
	if err != nil {
		return err
	}

	if !m.Zip.IsZero() {
		drop.zip, m.Zip = m.Zip, artifact.Ref{}
	}
	const isNew = false
	drop.seq, err = s.tx.putManifest(m, isNew)
	if err != nil || drop.zip.IsZero() {
		return err
	}

	drop.erase = true
	return errors.Join(s.tx.bucket(bucketDrops).Put(key, drop.encode()), s.tx.bucket(bucketRequests).Delete(key))
}

// applyReclaim cancels the instruction to erase m's zip from all nodes, which was recorded when the
// zip was dropped from the catalog. The zip can then be published again; see [retention].
func (s retention) applyReclaim(m module.Version) (Result, error) {
	key := moduleKey(m)
	if res, err := s.refuseRemoved(key); err != nil || res.Err != nil {
		return res, err
	}

	d, err := s.lastDrop(key)
	if err != nil || !d.erase {
		return Result{}, err
	}
	d.erase = false
	return Result{}, s.tx.bucket(bucketDrops).Put(key, d.encode())
}

// checkZipAllowed checks whether m's zip may be published. If the zip was dropped earlier, the
// publisher must first commit a [ReclaimCommand], and dropSeq must be the seq of that drop.
// Otherwise dropSeq must be neverDropped.
func (s retention) checkZipAllowed(m artifact.Manifest, dropSeq int64) (Result, error) {
	if m.Zip.IsZero() {
		return Result{}, nil
	}
	key := moduleKey(m.Module)
	if refusal, err := s.refuseRemoved(key); err != nil || refusal.Err != nil {
		return refusal, err
	}

	d, err := s.lastDrop(key)
	if err == nil && (d.erase || d.seq != dropSeq) {
		return stale("the zip of %s was evicted while it was fetched", m.Module), nil
	}
	return Result{}, err
}

func (s retention) refuseRemoved(key []byte) (Result, error) {
	v := s.tx.get(bucketRemovals, key)
	if v == nil {
		return Result{}, nil
	}
	r, err := parseRemoval(key, v)
	return Result{Err: &artifact.RemovedError{Removal: r}}, err
}

// applyRequested records that clients have requested zips. It uses the catalog's clock, so the
// clocks of the nodes need not agree.
func (s retention) applyRequested(modules []module.Version) (Result, error) {
	// With a timestamp of their own, the requests cannot get the time of an earlier correction.
	if s.tx.Level() >= correctionLevel {
		if _, err := s.tx.nextStamp(); err != nil {
			return Result{}, err
		}
	}

	now, err := s.tx.clock()
	if err != nil {
		return Result{}, err
	}

	for _, m := range modules {
		row, known, err := s.tx.manifest(moduleKey(m))
		if err == nil && known && !row.Zip.IsZero() {
			err = s.tx.bucket(bucketRequests).Put(moduleKey(m), bigEndian(now))
		}
		if err != nil {
			return Result{}, err
		}
	}
	return Result{}, nil
}

// lastUsed returns the time of a version's last change or of the last request for its zip,
// whichever is later.
func (s retention) lastUsed(row manifestRow) (time.Time, error) {
	l, err := s.tx.leaf(row.seq)
	if err != nil {
		return time.Time{}, err
	}

	at := l.unixMicro()
	if v := s.tx.get(bucketRequests, l.key); len(v) == 8 {
		at = max(at, fromBigEndian(v))
	} else if v != nil {
		return time.Time{}, damaged(errors.New("malformed"), "last request of %q", l.key)
	}
	return time.UnixMicro(at).UTC(), nil
}

// lastDrop returns details of the last time a version's zip was dropped from the catalog, or the
// zero value if it never was.
func (s retention) lastDrop(key []byte) (dropRow, error) {
	v := s.tx.get(bucketDrops, key)
	if v == nil {
		return dropRow{}, nil
	}
	return parseDropRow(key, v)
}

func (k *checker) checkRemovalRow(key, value []byte) error {
	if _, err := parseRemoval(key, value); err != nil {
		return k.report("%w", err)
	}
	// The error is ignored, because [checker.checkManifestRow] already reports corrupt manifests.
	if row, _, _ := k.tx.manifest(key); !row.Zip.IsZero() {
		return k.report("%q is removed, and its manifest has a zip", key)
	}
	return nil
}

func (k *checker) checkDropRow(key, value []byte) error {
	d, err := parseDropRow(key, value)
	if err != nil {
		return k.report("%w", err)
	}

	row, _, err := k.tx.manifest(key)
	contradicts := row.seq < d.seq || d.erase && !row.Zip.IsZero()
	if err == nil && contradicts {
		return k.report("the eviction of %q contradicts its manifest", key)
	}
	return nil
}

func (k *checker) checkRequestRow(key, value []byte) error {
	if len(value) != 8 || k.tx.bucket(bucketManifests).Get(key) == nil {
		return k.report("last request of %q: malformed row", key)
	}
	return nil
}
