package transfer

import (
	"bytes"
	"errors"
	"fmt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
)

// ErrBucketUnreadable marks a failed pull whose blob may be intact in a bucket, even if the error
// also says that no peer has it.
var ErrBucketUnreadable = errors.New("the read failed")

// withBucketError adds the bucket's result to the peers' error, whose class stays the same.
func withBucketError(peerErr, bucketErr error) error {
	if isRemoteOutage(bucketErr) && !errors.Is(bucketErr, bucket.ErrNoBucket) {
		return fmt.Errorf("%w; the bucket: %w", peerErr, ErrBucketUnreadable)
	}
	return fmt.Errorf("%w; the bucket: %v", peerErr, bucketErr)
}

// noteRead records the result of a read for [Bucket.Unreadable]. Each blob has its own entry,
// because a bucket can deliver one object and refuse the next.
func (b *Bucket) noteRead(d artifact.Digest, confirmed bool, err error) {
	isNeeded := !confirmed && b.config.IsMissing != nil && b.config.IsMissing(d)

	b.mu.Lock()
	defer b.mu.Unlock()
	if isNeeded && isRemoteOutage(err) {
		b.unreadable[d] = err
	} else {
		delete(b.unreadable, d)
	}
}

// Unreadable returns why a bucket could not be searched for a blob that this node still lacks, or
// nil. Such a blob may be intact. The error matches [bucket.ErrNoBucket] only if that is the cause
// for all of them. Call it regularly, because it also forgets the blobs that have arrived.
func (b *Bucket) Unreadable() (cause error) {
	b.mu.Lock()
	defer b.mu.Unlock()

	var first artifact.Digest
	for d, err := range b.unreadable {
		if !b.config.IsMissing(d) {
			delete(b.unreadable, d)
			continue
		}

		// Among equal causes, the lowest digest wins, so that the status keeps its text.
		isBetter := bytes.Compare(d[:], first[:]) < 0
		if isGone := errors.Is(err, bucket.ErrNoBucket); isGone != errors.Is(cause, bucket.ErrNoBucket) {
			isBetter = !isGone
		}
		if cause == nil || isBetter {
			first, cause = d, err
		}
	}
	return cause
}
