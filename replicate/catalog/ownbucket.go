package catalog

import (
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/codec"
)

// The cluster signs its own log under one or more checksum database names (see ownnames.go). A name
// can be bound to an object storage bucket. The signer (package sumdb/own) then saves new records
// there, in numbered objects called segments, before it signs them. A cluster restored from an
// older backup can thus adopt the records it lacks, by appending them to its log.
//
// Apply enforces the following, even on nodes without the signing key:
//
//   - For a bound name, Apply accepts only heads that were written to its bucket.
//   - If a restored cluster has inherited a bound name, it first adopts the missing records from
//     the bucket. It appends no new record until it has committed a head that is in the bucket.
//   - An adopted private record may have no manifest yet. It is still added to the log's index by
//     version (bucketIndex), so that a later publication of the version can be checked against its
//     sums.

type (
	// OwnBindCommand binds an active checksum database name to a bucket. From then on, a tree head
	// for that name is accepted only if it was saved to the bucket first. Records are saved there
	// in numbered objects, and Segment is the number of the newest one.
	OwnBindCommand struct {
		Name, Bucket string
		Segment      int64
	}

	// OwnReleaseCommand undoes an [OwnBindCommand]. Segment is the number of the bucket's last
	// segment.
	OwnReleaseCommand OwnBindCommand

	// AdoptCommand is used after a restore to append consecutive records that the previous cluster
	// saved to a bucket. The proposing node has already verified that they are signed and that they
	// extend the cluster's own log.
	AdoptCommand struct{ Records []artifact.Logged }
)

// Several commands share kindOwnBucket. The first byte of the body tells them apart.
const (
	opBind byte = iota + 1
	opRelease
	opAdopt
	opHead
)

func (OwnBindCommand) kind() byte    { return kindOwnBucket }
func (OwnReleaseCommand) kind() byte { return kindOwnBucket }

func (c AdoptCommand) kind() byte {
	if c.hasGoSumForm() {
		return kindAdoptWithForms
	}
	return kindOwnBucket
}

func (c AdoptCommand) hasGoSumForm() bool {
	return slices.ContainsFunc(c.Records, func(l artifact.Logged) bool { return l.Source.GoSumForm })
}

func (c OwnBindCommand) apply(tx Tx) (Result, error)    { return tx.ownDB().applyBind(c) }
func (c OwnReleaseCommand) apply(tx Tx) (Result, error) { return tx.ownDB().applyRelease(c) }
func (c AdoptCommand) apply(tx Tx) (Result, error)      { return tx.ownDB().applyAdopt(c) }

func (c OwnBindCommand) encode(b []byte) ([]byte, error) {
	return appendBinding(codec.AppendString(append(b, opBind), c.Name), c.Bucket, c.Segment)
}

func (c OwnReleaseCommand) encode(b []byte) ([]byte, error) {
	return appendBinding(codec.AppendString(append(b, opRelease), c.Name), c.Bucket, c.Segment)
}

func appendBinding(b []byte, bucket string, segment int64) ([]byte, error) {
	if bucket == "" || len(bucket) > maxKey || segment < 0 {
		return nil, errors.New("bucket or segment out of range")
	}
	return appendInts(codec.AppendString(b, bucket), segment), nil
}

func (c AdoptCommand) encode(b []byte) ([]byte, error) {
	withForms := c.hasGoSumForm()
	if !withForms {
		b = append(b, opAdopt)
	}

	b = binary.AppendUvarint(b, uint64(len(c.Records)))
	for _, l := range c.Records {
		if min(l.ID, l.Source.ID, l.Source.TreeSize) < 0 {
			return nil, errors.New("record out of range")
		}
		for _, text := range []string{l.Module.Path, l.Module.Version, l.ZipSum, l.ModSum, l.Source.Database} {
			b = codec.AppendString(b, text)
		}
		b = appendInts(b, l.Source.ID, l.Source.TreeSize, l.ID)
	}

	if withForms {
		for _, l := range c.Records {
			b = appendFlag(b, l.Source.GoSumForm)
		}
	}
	return b, nil
}

func decodeAdopt(d *codec.Decoder) (c AdoptCommand) {
	for n := d.Int(); n > 0 && d.Err == nil; n-- {
		c.Records = append(c.Records, artifact.Logged{
			Module: decodeModule(d),
			ZipSum: d.Text(),
			ModSum: d.Text(),
			Source: artifact.Source{Database: d.Text(), ID: d.Int(), TreeSize: d.Int()},
			ID:     d.Int(),
		})
	}
	return c
}

func decodeAdoptWithForms(d *codec.Decoder) AdoptCommand {
	c := decodeAdopt(d)
	for i := range c.Records {
		c.Records[i].Source.GoSumForm = d.Flag()
	}
	if !c.hasGoSumForm() {
		d.Fail("no record has the form of go.sum")
	}
	return c
}

func decodeOwnBucket(d *codec.Decoder) Command {
	switch op := d.Byte(); op {
	case opBind:
		return OwnBindCommand{Name: d.Text(), Bucket: d.Text(), Segment: d.Int()}
	case opRelease:
		return OwnReleaseCommand{Name: d.Text(), Bucket: d.Text(), Segment: d.Int()}
	case opHead:
		h := decodeOwnHead(d)
		h.Bucket, h.Segment = d.Text(), d.Int()
		return OwnHeadCommand{h}
	case opAdopt:
		return decodeAdopt(d)
	default:
		d.Fail("unknown operation %d", op)
		return nil
	}
}

func (s ownDB) applyBind(c OwnBindCommand) (Result, error) {
	n, key, err := s.lookupName(c.Name)
	if err != nil || n.Bucket == c.Bucket {
		return Result{}, err
	}
	if n.Name == "" || !n.IsActive() || n.Bucket != "" {
		return stale("%.300q is not active, or has another bucket", c.Name), nil
	}

	n.Bucket, n.Segment = c.Bucket, c.Segment
	return s.putName(key, n)
}

func (s ownDB) applyRelease(c OwnReleaseCommand) (Result, error) {
	n, key, err := s.lookupName(c.Name)
	if err != nil || n.Bucket != c.Bucket {
		return Result{}, err
	}
	if n.IsActive() && c.Segment <= n.Segment {
		return stale("%s was bound again after segment %d", n.Name, c.Segment), nil
	}

	n.Bucket = ""
	n.Segment = 0
	n.Saved = false
	return s.putName(key, n)
}

// checkBinding returns an error unless the new head h was saved to the bucket that its database
// name is bound to (see [OwnBindCommand]). last is the name's state before h. If the name is
// unbound and comes from the cluster that this one was restored or recovered from, any head is
// accepted, and the name becomes bound to that head's bucket.
func checkBinding(last artifact.OwnName, h artifact.OwnHead) error {
	continues := h.Bucket == last.Bucket && h.Segment >= last.Segment
	mayBind := last.Bucket == "" && last.Inherited
	if continues || mayBind {
		return nil
	}
	return stale("the head of %s is not in the bucket of that name", last.Name).Err
}

// checkAppend refuses to add a record to the cluster's own log if the cluster was restored and has
// yet to append the records that the original cluster saved to a bucket after the backup was made.
// Those may already be signed, so a new record must not take their positions.
func (s ownDB) checkAppend() (Result, error) {
	if s.tx.Level() < bucketLevel {
		return Result{}, nil
	}

	all, err := s.names()
	for _, n := range all {
		if n.IsResuming() {
			return Result{Err: artifact.Resuming(n.Name)}, err
		}
	}
	return Result{}, err
}

func (s ownDB) applyAdopt(c AdoptCommand) (Result, error) {
	for _, l := range c.Records {
		if res, err := s.adopt(l); err != nil || res.Err != nil {
			return res, err
		}
	}
	return Result{}, nil
}

// adopt appends a record that was read from a bucket. The record must be the next one in the log,
// and must not contradict the sums that the catalog already has for its version.
func (s ownDB) adopt(record artifact.Logged) (Result, error) {
	tree := s.tx.ownTree()
	meta, err := tree.meta()
	if err != nil {
		return Result{}, err
	}
	if record.ID != meta.size {
		return stale("the private checksum database has %d records, not %d", meta.size, record.ID), nil
	}
	if !isValidRecord(record) {
		return unverified("record %d from the bucket is malformed", record.ID), nil
	}

	published, isPublished, err := s.tx.manifest(moduleKey(record.Module))
	if err != nil {
		return Result{}, err
	}
	existing, isIndexed, err := tree.lookup(record.Module)
	if err != nil {
		return Result{}, err
	}
	contradictsManifest := isPublished && !hasSums(record, published.ZipSum, published.ModSum)
	contradictsLog := isIndexed && !hasSums(record, existing.ZipSum, existing.ModSum)
	if contradictsManifest || contradictsLog {
		return unverified("record %d from the bucket has other sums than this cluster has for its version", record.ID), nil
	}

	if _, err := tree.appendRow(logRow{Logged: record, adopted: true}); err != nil {
		return Result{}, err
	}

	isReplacement := existing.IsLegacy() && record.Source.GoSumForm
	if isIndexed && !isReplacement {
		return Result{}, nil
	}
	return Result{}, tree.addToIndex(record.Module, record.ID)
}

func hasSums(l artifact.Logged, zip, mod string) bool { return l.ZipSum == zip && l.ModSum == mod }

// isValidRecord reports whether l is well-formed: it must fit in a row, and its fields must not
// inject go.sum lines for another version.
func isValidRecord(l artifact.Logged) bool {
	m := artifact.Manifest{
		Module: l.Module,
		ZipSum: l.ZipSum,
		ModSum: l.ModSum,
		Record: artifact.NewOwnRecord(l.Module, l.ZipSum, l.ModSum),
	}
	if m.Validate() != nil || len(moduleKey(l.Module)) > maxKey {
		return false
	}
	if l.IsPrivate() {
		return l.Source == artifact.Source{}
	}
	return validName(l.Source.Database) && !strings.ContainsAny(l.Source.Database, " \n")
}
