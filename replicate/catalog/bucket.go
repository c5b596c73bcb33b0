package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"modmirror/mirror/base/codec"
)

// With --bucket, the leader uploads blobs to an object store in the order of the catalog's changes.
// This file records the progress of those uploads. For example, Seq 100 with Missing [42] means
// that the blobs of changes 0 to 99 are uploaded and verified, except those of change 42.
//
// "Bucket" here means the object store, except for bucketConfig, which is a bbolt bucket.

// keyBucket is the key of the [BucketProgress] in bucketConfig. The row is written only at feature
// level bucketLevel or higher.
var keyBucket = []byte("bucket")

const (
	// MaxBucketMissing is the maximum length of [BucketProgress.Missing].
	MaxBucketMissing = 4096
	maxBucketAddress = 2 << 10
)

// BucketProgress records which blobs are confirmed to be in the object store set with --bucket. A
// blob is confirmed once the leader has read it back and verified its SHA-256. The zero value
// confirms nothing.
type BucketProgress struct {
	Address string // such as s3://NAME/PREFIX
	// Seq is the next catalog change to upload. The blobs of all earlier changes have been uploaded
	// and verified, unless the change is listed in Missing.
	Seq int64
	// Missing lists the changes before Seq whose blobs still need to be uploaded, in ascending
	// order.
	Missing []int64
}

// Confirmed reports whether a manifest's blobs are known to be in the bucket. seq must be the
// manifest's latest change, and the caller must have read it after reading p. The uploader skips a
// change if the same manifest has changed again since, so an older seq could appear confirmed
// although nothing was uploaded.
func (p BucketProgress) Confirmed(seq int64) bool {
	_, missing := slices.BinarySearch(p.Missing, seq)
	return seq < p.Seq && !missing
}

func (p BucketProgress) encode() []byte {
	b := codec.AppendString([]byte{rowFormat}, p.Address)
	b = binary.AppendUvarint(b, uint64(p.Seq))
	return appendSeqs(b, p.Missing)
}

func parseBucketProgress(v []byte) (BucketProgress, error) {
	d := codec.Decoder{Rest: v}
	if f := d.Byte(); f != rowFormat {
		return BucketProgress{}, UnknownFormat("the progress of the bucket", f, rowFormat)
	}

	p := BucketProgress{Address: d.Text(), Seq: d.Int(), Missing: decodeSeqs(&d)}
	for i, seq := range p.Missing {
		if seq >= p.Seq || i > 0 && seq <= p.Missing[i-1] {
			d.Fail("exception %d is out of order", seq)
		}
	}
	if p.Address == "" {
		d.Fail("it has no address")
	}
	return p, d.End()
}

func appendSeqs(b []byte, seqs []int64) []byte {
	b = binary.AppendUvarint(b, uint64(len(seqs)))
	for _, seq := range seqs {
		b = binary.AppendUvarint(b, uint64(seq))
	}
	return b
}

func decodeSeqs(d *codec.Decoder) []int64 {
	return decodeList(d, MaxBucketMissing, "exceptions", d.Int)
}

// BucketCommand updates the [BucketProgress]. If Missing would grow beyond [MaxBucketMissing]
// entries, it is truncated, and Seq is moved back to the first entry that was cut. That way a
// missing blob never counts as confirmed.
type BucketCommand struct {
	Address string // the bucket; must match the stored address unless Begin is set
	// Begin discards the stored progress, so that uploading restarts at the first change.
	Begin bool
	// If To is greater than From, the command advances [BucketProgress.Seq] to To. It is refused
	// unless the current value equals From.
	From, To int64
	Missing  []int64 // seqs to add to [BucketProgress.Missing]
	Found    []int64 // seqs to remove from [BucketProgress.Missing]
}

func (BucketCommand) kind() byte { return kindBucket }

// namesNewService reports whether nodes below cloudLevel could not open the bucket.
func (c BucketCommand) namesNewService() bool {
	return strings.HasPrefix(c.Address, "gs://") || strings.HasPrefix(c.Address, "azblob://")
}

func (c BucketCommand) encode(b []byte) ([]byte, error) {
	tooLong := max(len(c.Missing), len(c.Found)) > MaxBucketMissing
	seqs := slices.Concat(c.Missing, c.Found, []int64{c.From, c.To})
	if tooLong || slices.Min(seqs) < 0 {
		return nil, errors.New("progress of the bucket out of range")
	}

	b = codec.AppendString(b, c.Address)
	b = appendFlag(b, c.Begin)
	b = appendInts(b, c.From, c.To)
	b = appendSeqs(b, c.Missing)
	return appendSeqs(b, c.Found), nil
}

func decodeBucket(d *codec.Decoder) BucketCommand {
	return BucketCommand{
		Address: d.Text(),
		Begin:   d.Flag(),
		From:    d.Int(),
		To:      d.Int(),
		Missing: decodeSeqs(d),
		Found:   decodeSeqs(d),
	}
}

func (c BucketCommand) apply(tx Tx) (Result, error) {
	tree, err := tx.merkle()
	if err != nil {
		return Result{}, err
	}
	if c.Address == "" || len(c.Address) > maxBucketAddress || c.To > tree.size {
		return invalid("progress of the bucket %.100q up to change %d of %d", c.Address, c.To, tree.size), nil
	}

	progress, err := tx.bucketProgress()
	if err != nil {
		return Result{}, err
	}
	if c.Begin {
		progress = BucketProgress{Address: c.Address}
	}
	advances := c.To > c.From
	if progress.Address != c.Address || advances && progress.Seq != c.From {
		return stale("the progress of the bucket has changed meanwhile"), nil
	}
	if advances {
		progress.Seq = c.To
	}

	progress.updateMissing(c.Missing, c.Found)
	return Result{}, tx.bucket(bucketConfig).Put(keyBucket, progress.encode())
}

// UnconfirmBlobs adds changes to [BucketProgress.Missing] in the catalog at path, which a restore is
// about to install. Blobs that were erased after the restore point would otherwise look lost.
func UnconfirmBlobs(path string, seqs []int64) error {
	return updateFile(path, func(tx Tx) error {
		progress, err := tx.bucketProgress()
		if err != nil || progress.Address == "" {
			return err
		}
		progress.updateMissing(seqs, nil)
		return tx.bucket(bucketConfig).Put(keyBucket, progress.encode())
	})
}

// updateMissing removes the seqs in found from p.Missing, and then adds the seqs in missing. It
// keeps the list sorted, below p.Seq, and within the limit described at [BucketCommand].
func (p *BucketProgress) updateMissing(missing, found []int64) {
	found = slices.Sorted(slices.Values(found))
	p.Missing = slices.DeleteFunc(p.Missing, func(seq int64) bool {
		_, isFound := slices.BinarySearch(found, seq)
		return isFound
	})

	p.Missing = append(p.Missing, missing...)
	p.Missing = slices.DeleteFunc(p.Missing, func(seq int64) bool { return seq >= p.Seq })
	slices.Sort(p.Missing)
	p.Missing = slices.Compact(p.Missing)

	if len(p.Missing) > MaxBucketMissing {
		p.Seq = p.Missing[MaxBucketMissing]
		p.Missing = p.Missing[:MaxBucketMissing]
	}
}

func (tx Tx) bucketProgress() (BucketProgress, error) {
	v := tx.bucket(bucketConfig).Get(keyBucket)
	if v == nil {
		return BucketProgress{}, nil
	}

	p, err := parseBucketProgress(v)
	if err != nil {
		return BucketProgress{}, damaged(err, "catalog row cfg %q", keyBucket)
	}
	return p, nil
}

// BucketProgress returns the upload progress for the bucket at address. It returns the zero value
// if no progress is recorded for that bucket.
func (c *Reader) BucketProgress(ctx context.Context, address string) (BucketProgress, error) {
	p, err := query(ctx, c, Tx.bucketProgress)
	if err != nil || p.Address != address {
		return BucketProgress{}, err
	}
	return p, nil
}

// BucketAddress returns the address of the bucket that the cluster used last, or "".
func (c *Reader) BucketAddress(ctx context.Context) (string, error) {
	p, err := query(ctx, c, Tx.bucketProgress)
	return p.Address, err
}
