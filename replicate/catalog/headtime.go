package catalog

import (
	"bytes"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
)

// From feature level 5 (privateLevel) on, each tree head is stored with the time it was committed.
// This gives every record a minimum age, because a record is at least as old as the first head that
// contains it. Unlike the time in an .info file, that age cannot be forged by an upstream.

// headAfter returns the smallest tree head of checksum database db with more than n records.
func (s checksums) headAfter(db string, n int64) (h headRow, ok bool, err error) {
	prefix := headPrefix(db)
	k, v := s.tx.bucket(bucketHeads).Cursor().Seek(append(bytes.Clone(prefix), bigEndian(n+1)...))
	if !bytes.HasPrefix(k, prefix) || len(k) != len(prefix)+8 {
		return h, false, nil
	}
	h, err = parseAndCheckHead(db, k, v)
	return h, err == nil, err
}

// firstDatedHead returns the size and commit time of the smallest timestamped tree head of db that
// contains record id. undatedSize is the size of the largest head that contains the record but has
// no timestamp. A size of 0 means that there is no such head.
func (s checksums) firstDatedHead(db string, id int64) (size int64, at time.Time, undatedSize int64, err error) {
	// Heads from before feature level 5 have no timestamp. There can be many, one for each hour.
	// They are all smaller than the timestamped heads, so a binary search finds the boundary.
	low, high := id, int64(artifact.MaxTreeSize)
	for probe := low; low < high; probe = low + (high-low)/2 {
		head, ok, err := s.headAfter(db, probe)
		switch {
		case err != nil:
			return size, at, undatedSize, err
		case !ok:
			high = probe
		case head.commitTime().IsZero():
			undatedSize = head.N
			low = head.N
		default:
			size, at = head.N, head.commitTime()
			high = probe
		}
	}
	return size, at, undatedSize, nil
}

// headStamp returns the timestamp to store with a new tree head of size n. If a larger head is
// already committed, its timestamp is reused, so that a smaller tree never appears newer than a
// larger one.
func (s checksums) headStamp(db string, n int64) ([]byte, error) {
	if s.tx.Level() < privateLevel || s.tx.bucket(bucketConfig).Get(keyClock) == nil {
		return nil, nil
	}
	if next, ok, err := s.headAfter(db, n); err != nil || ok {
		return next.stamp, err
	}
	return s.tx.nextStamp()
}

// commitTime returns the time at which h was committed. It returns the zero time for heads
// committed before the cluster reached feature level 5 (privateLevel).
func (h headRow) commitTime() time.Time {
	if len(h.stamp) == 0 {
		return time.Time{}
	}
	return time.UnixMicro(fromBigEndian(h.stamp[1:])).UTC()
}

// checkHeadTime returns an error if h's commit time is earlier than the previous head's, or later
// than the catalog's clock.
func (s checksums) checkHeadTime(db string, h headRow) error {
	before, ok, err := s.headBefore(db, h.N)
	if err != nil {
		return nil // this error is reported when the previous head is checked
	}
	if ok && h.commitTime().Before(before.commitTime()) {
		return fmt.Errorf("it was committed at %v, and the one before it, with %d records, at %v",
			h.commitTime(), before.N, before.commitTime())
	}

	now, err := s.tx.clock()
	if err == nil && len(h.stamp) > 0 && time.UnixMicro(now).Before(h.commitTime()) {
		return errors.New("its time is later than the catalog's clock")
	}
	return nil
}
