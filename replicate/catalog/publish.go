package catalog

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// PublishWithHeadCommand is a [HeadCommand] and a [PublishCommand] in one, which saves a commit. If
// the head is refused, nothing is published. Head must not be nil.
type PublishWithHeadCommand struct{ artifact.Publication }

func (PublishWithHeadCommand) kind() byte { return kindPublishWithHead }

func (c PublishWithHeadCommand) apply(tx Tx) (Result, error) {
	head := HeadCommand{Database: c.Manifest.Record.Database, Note: c.Head.Note, Base: c.Head.Base, Proof: c.Head.Proof}
	if res, err := head.apply(tx); err != nil || res.Err != nil {
		return res, err
	}
	return tx.applyPublish(c.Publication, neverDropped)
}

func (c PublishWithHeadCommand) encode(b []byte) ([]byte, error) {
	if c.Head.Base < 0 || len(c.Head.Proof) > maxHashes {
		return nil, errors.New("tree head out of range")
	}

	b = codec.AppendString(b, c.Head.Note)
	b = binary.AppendUvarint(b, uint64(c.Head.Base))
	return appendPublication(appendHashes(b, c.Head.Proof), c.Publication)
}

func decodePublishWithHead(d *codec.Decoder) Command {
	head := &artifact.NewHead{Note: bytes.Clone(d.Bytes()), Base: d.Int(), Proof: decodeHashes(d)}
	p := decodePublication(d)
	p.Head = head
	return PublishWithHeadCommand{p}
}

// neverDropped is the dropSeq argument of [Tx.applyPublish] for an ordinary publication, as opposed
// to one that brings back an evicted zip.
const neverDropped = 0

// applyPublish verifies a publication and adds it to the catalog. If p brings back a zip that was
// dropped from the catalog, dropSeq is the seq of that drop. Otherwise it is neverDropped.
func (tx Tx) applyPublish(p artifact.Publication, dropSeq int64) (Result, error) {
	m := p.Manifest
	if err := checkManifest(m); err != nil {
		return Result{Err: err}, nil
	}
	if res, err := tx.checksums().checkRecord(m.Record); err != nil || res.Err != nil {
		return res, err
	}
	return tx.addPublication(p, dropSeq)
}

// addPublication commits the artifacts of p that the catalog does not have yet. The caller must
// have checked p's record. For the first publication of a private version, it also appends the
// record to the cluster's own transparency log.
func (tx Tx) addPublication(p artifact.Publication, dropSeq int64) (Result, error) {
	m := p.Manifest
	if res, err := tx.retention().checkZipAllowed(m, dropSeq); err != nil || res.Err != nil {
		return res, err
	}

	lookup := func(d artifact.Digest) ([]byte, bool, error) {
		row, ok, err := tx.inline(d)
		return row.data, ok, err
	}
	if refusalErr, err := checkParts(p, lookup); err != nil || refusalErr != nil {
		return Result{Err: refusalErr}, err
	}

	key := moduleKey(m.Module)
	old, ok, err := tx.manifest(key)
	if err != nil {
		return Result{}, err
	}

	merged := m
	if ok {
		merged, err = old.Merge(m)
		if errors.Is(err, artifact.ErrConflict) {
			return Result{Err: err, Manifest: old.Manifest}, tx.putConflict(key, old.Manifest, m)
		}
		if err != nil {
			return Result{Err: err}, nil
		}
		if sameArtifacts(merged, old.Manifest) {
			return Result{Manifest: old.Manifest}, nil
		}
	} else if res, err := tx.ownDB().checkFirstPublication(m); err != nil || res.Err != nil {
		return res, err
	}

	if merged.Record.IsOwn() && merged.Record.TreeSize == 0 {
		if merged.Record, err = tx.ownDB().appendPrivate(merged); err != nil {
			return Result{}, err
		}
	}

	isNew := !ok
	seq, err := tx.putManifest(merged, isNew)
	if err != nil {
		return Result{}, err
	}
	if p.Info != nil && merged.Info == m.Info {
		err = tx.putInline(m.Info.Digest, seq, p.Info)
	}
	if p.Mod != nil && merged.Mod == m.Mod {
		err = errors.Join(err, tx.putInline(m.Mod.Digest, seq, p.Mod))
	}
	return Result{Manifest: merged}, err
}

func sameArtifacts(m, n artifact.Manifest) bool {
	return m.Info == n.Info && m.Mod == n.Mod && m.Zip == n.Zip
}

// checkRecord checks the inclusion proof of r against the committed tree head of size r.TreeSize.
func (s checksums) checkRecord(r artifact.Record) (Result, error) {
	if r.IsOwn() {
		return s.tx.ownDB().checkInclusion(r)
	}
	if verifier, refusalErr, err := s.trustedVerifier(r.Database); verifier == nil {
		return Result{Err: refusalErr}, err
	}
	if _, isFrozen, err := s.unackedFork(r.Database); err != nil || isFrozen {
		return refusedAsFrozen(r.Database), err
	}

	head, ok, err := s.head(r.Database, r.TreeSize)
	if err != nil {
		return Result{}, err
	}
	if !ok {
		return unverified("record %d of %s refers to a tree of %d records, whose head is not committed",
			r.ID, r.Database, r.TreeSize), nil
	}
	return Result{Err: r.Check(head.Hash)}, nil
}

// maxConflicts is the maximum number of conflicts recorded for one module version.
const maxConflicts = 16

// putConflict permanently records a committed manifest and the refused manifest that contradicts
// it. A conflict that is already recorded is not stored again.
func (tx Tx) putConflict(key []byte, committed, refused artifact.Manifest) error {
	committedData, err := committed.AppendBinary(nil)
	if err != nil {
		return err
	}
	refusedData, err := refused.AppendBinary(nil)
	if err != nil {
		return err
	}

	prefix := append(bytes.Clone(key), 0)
	sum := sha256.Sum256(refusedData)
	id := append(bytes.Clone(prefix), sum[:]...)
	if tx.bucket(bucketConflicts).Get(id) != nil {
		return nil
	}

	n := 0
	for range withPrefix(tx.bucket(bucketConflicts), prefix) {
		n++
	}
	if n >= maxConflicts {
		return nil
	}

	value := codec.AppendString(nil, committedData)
	value = codec.AppendString(value, refusedData)
	if err := tx.bucket(bucketConflicts).Put(id, value); err != nil {
		return err
	}
	return tx.increment(keyConflicts)
}

// BlobRefs returns the parts of a manifest that are stored outside the catalog.
func BlobRefs(m artifact.Manifest) (refs []artifact.Ref) {
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if r := m.Ref(k); !r.IsZero() && k.IsBlob(r.Size) {
			refs = append(refs, r)
		}
	}
	return refs
}
