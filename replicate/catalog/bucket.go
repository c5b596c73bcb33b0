package catalog

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
)

// With --bucket, the leader uploads blobs to an object store in the order of the catalog's changes.
// This file records how far it has got. For example, Seq 100 with Missing [42] means that the blobs
// of changes 0 to 99 are uploaded and verified, except those of change 42.
//
// "Bucket" here means the object store, except in "bucket cfg", which is a bbolt bucket.

// keyBucket is the key of the [BucketProgress] in bucketConfig. It requires bucketLevel.
var keyBucket = []byte("bucket")

const (
	// MaxBucketMissing bounds [BucketProgress.Missing].
	MaxBucketMissing = 4096
	maxBucketAddress = 2 << 10
)

// BucketProgress says which blobs are confirmed in the object store of --bucket: the leader has
// read them back with the right SHA-256. The zero value confirms nothing.
type BucketProgress struct {
	Address string // s3://NAME/PREFIX
	// Seq is the next catalog change to upload. The blobs of all earlier changes have been uploaded
	// and verified, unless the change is listed in Missing.
	Seq int64
	// Missing lists the changes before Seq whose blobs still need to be uploaded, in ascending
	// order.
	Missing []int64
}

// Confirmed reports whether a manifest's blobs are known to be in the bucket. The uploader skips
// superseded changes, so seq must be the manifest's latest change, and the caller must have read it
// after reading p.
func (p BucketProgress) Confirmed(seq int64) bool {
	_, missing := slices.BinarySearch(p.Missing, seq)
	return seq < p.Seq && !missing
}

func (p BucketProgress) encode() []byte {
	b := artifact.AppendString([]byte{rowFormat}, p.Address)
	b = binary.AppendUvarint(b, uint64(p.Seq))
	return appendSeqs(b, p.Missing)
}

func parseBucketProgress(v []byte) (BucketProgress, error) {
	d := artifact.Decoder{Rest: v}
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

func decodeSeqs(d *artifact.Decoder) (seqs []int64) {
	n := d.Int()
	if n > MaxBucketMissing {
		d.Fail("%d exceptions", n)
	}
	for ; n > 0 && d.Err == nil; n-- {
		seqs = append(seqs, d.Int())
	}
	return seqs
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

func (c BucketCommand) encode(b []byte) ([]byte, error) {
	if max(len(c.Missing), len(c.Found)) > MaxBucketMissing ||
		slices.Min(slices.Concat(c.Missing, c.Found, []int64{c.From, c.To})) < 0 {
		return nil, errors.New("progress of the bucket out of range")
	}

	b = appendFlag(artifact.AppendString(b, c.Address), c.Begin)
	b = binary.AppendUvarint(binary.AppendUvarint(b, uint64(c.From)), uint64(c.To))
	return appendSeqs(appendSeqs(b, c.Missing), c.Found), nil
}

func decodeBucket(d *artifact.Decoder) BucketCommand {
	return BucketCommand{Address: d.Text(), Begin: d.Flag(), From: d.Int(), To: d.Int(),
		Missing: decodeSeqs(d), Found: decodeSeqs(d)}
}

func (s Tx) applyBucket(c BucketCommand) (Result, error) {
	if s.Level() < bucketLevel {
		return refused("a bucket needs feature level %d", bucketLevel), nil
	}
	tree, err := s.merkle()
	if err != nil {
		return Result{}, err
	}
	if c.Address == "" || len(c.Address) > maxBucketAddress || c.To > tree.size {
		return refused("progress of the bucket %.100q up to change %d of %d", c.Address, c.To, tree.size), nil
	}

	p, err := s.bucketProgress()
	if err != nil {
		return Result{}, err
	}
	if c.Begin {
		p = BucketProgress{Address: c.Address}
	}
	advances := c.To > c.From
	if p.Address != c.Address || advances && p.Seq != c.From {
		return stale("the progress of the bucket has changed meanwhile"), nil
	}
	if advances {
		p.Seq = c.To
	}

	found := slices.Sorted(slices.Values(c.Found))
	p.Missing = slices.DeleteFunc(p.Missing, func(seq int64) bool { _, ok := slices.BinarySearch(found, seq); return ok })
	p.Missing = slices.DeleteFunc(append(p.Missing, c.Missing...), func(seq int64) bool { return seq >= p.Seq })
	slices.Sort(p.Missing)
	p.Missing = slices.Compact(p.Missing)
	if len(p.Missing) > MaxBucketMissing {
		p.Seq, p.Missing = p.Missing[MaxBucketMissing], p.Missing[:MaxBucketMissing]
	}

	return Result{}, s.bucket(bucketConfig).Put(keyBucket, p.encode())
}

func (s Tx) bucketProgress() (BucketProgress, error) {
	v := s.bucket(bucketConfig).Get(keyBucket)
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
func (c *Reader) BucketProgress(ctx context.Context, address string) (p BucketProgress, err error) {
	err = c.Read(ctx, func(s Tx) error {
		p, err = s.bucketProgress()
		return err
	})
	if err != nil || p.Address != address {
		return BucketProgress{}, err
	}
	return p, nil
}

// BucketAddress returns the address of the bucket that the cluster used last, or "".
func (c *Reader) BucketAddress(ctx context.Context) (address string, err error) {
	err = c.Read(ctx, func(s Tx) error {
		p, err := s.bucketProgress()
		address = p.Address
		return err
	})
	return address, err
}

// afterPrefix is the key prefix in bucketConfig for this cluster's predecessors: the clusters from
// which it was restored or recovered. These rows require bucketLevel. A predecessor is always
// older, so two clusters can never be each other's predecessor.
//
//	after/<cluster>            byte 1
//	after/<cluster>/<segment>  byte 1; it was restored from a continuous backup that ended there
const afterPrefix = "after/"

func (s Tx) addPredecessor(cluster string) error {
	if cluster == "" {
		return nil
	}
	if len(cluster) > maxCluster {
		return fmt.Errorf("a cluster id of %d bytes: %w", len(cluster), artifact.ErrRefused)
	}
	return s.bucket(bucketConfig).Put([]byte(afterPrefix+cluster), []byte{rowFormat})
}

// AddPredecessor records the given cluster as a predecessor, which allows a cluster restored from
// this catalog to take over its bucket. Call it only on a copy of the catalog, never on a running
// node.
func (c *DB) AddPredecessor(cluster string) error {
	return c.Update(func(s Tx) error { return s.addPredecessor(cluster) })
}

// SharesPast reports whether the clusters of two catalogs are the same, or descend from one cluster.
func (c *Reader) SharesPast(ctx context.Context, other *Reader) (bool, error) {
	ours, errOurs := c.lineage(ctx)
	theirs, errTheirs := other.lineage(ctx)
	shared := slices.ContainsFunc(ours, func(cluster string) bool { return slices.Contains(theirs, cluster) })
	return shared, errors.Join(errOurs, errTheirs)
}

// lineage returns the ids of the cluster and its predecessors.
func (c *Reader) lineage(ctx context.Context) (all []string, err error) {
	err = c.Read(ctx, func(s Tx) error {
		all = []string{s.Cluster()}
		for k := range withPrefix(s.bucket(bucketConfig), []byte(afterPrefix)) {
			all = append(all, string(k[len(afterPrefix):]))
		}
		return nil
	})
	return all, err
}

// Succeeds reports whether this cluster descends from the given one through one or more restores or
// recoveries.
func (c *Reader) Succeeds(ctx context.Context, cluster string) (ok bool, err error) {
	err = c.Read(ctx, func(s Tx) error {
		ok = s.get(bucketConfig, []byte(afterPrefix+cluster)) != nil
		return nil
	})
	return ok, err
}
