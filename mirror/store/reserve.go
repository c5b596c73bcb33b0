package store

import (
	"sync"

	"modmirror/mirror/artifact"
)

// reservations is a set of readers-writer locks, one per blob. A node takes the shared lock before
// it looks for a blob that it is going to acknowledge to a peer, so that the blob cannot vanish in
// between. Moving a blob to the trash, or deleting it from there, requires the exclusive lock.
type reservations struct {
	mu       sync.Mutex
	byDigest map[artifact.Digest]*reservation // guarded by mu
}

// reservation is a lock on one blob. It is either shared by the callers of [Store.Reserve], or held
// exclusively in order to remove the blob.
type reservation struct {
	holders int
	// unlocked is non-nil if the lock is held exclusively, and is closed when the lock is released.
	unlocked chan struct{}
}

// Reserve prevents the blob d from being moved to the trash, or deleted from the trash, until
// release is called. The blob need not exist. Reservations are shared and may nest. Reserve waits
// while the blob is being moved.
func (s *Store) Reserve(d artifact.Digest) (release func()) {
	rs := &s.reservations
	for {
		rs.mu.Lock()
		r := rs.byDigest[d]
		if r == nil {
			r = &reservation{}
			rs.byDigest[d] = r
		}

		if r.unlocked == nil {
			r.holders++
			rs.mu.Unlock()
			return sync.OnceFunc(func() { rs.release(d, r) })
		}

		wait := r.unlocked
		rs.mu.Unlock()
		<-wait
	}
}

func (rs *reservations) release(d artifact.Digest, r *reservation) {
	rs.mu.Lock()
	defer rs.mu.Unlock()

	r.holders--
	if r.holders == 0 {
		delete(rs.byDigest, d)
	}
}

// beginRemoval takes exclusive access to a blob until done is called. It returns false if the blob
// is reserved. If the store no longer accepts writes, it returns false and an error.
func (s *Store) beginRemoval(d artifact.Digest) (done func(), ok bool, err error) {
	if err := s.Err(); err != nil {
		return nil, false, err
	}

	done, ok = s.reservations.tryLockExclusive(d)
	return done, ok, nil
}

// tryLockExclusive blocks all reservations of d until done is called. It returns false if d is
// reserved or already locked.
func (rs *reservations) tryLockExclusive(d artifact.Digest) (done func(), ok bool) {
	rs.mu.Lock()
	defer rs.mu.Unlock()
	if rs.byDigest[d] != nil {
		return nil, false
	}

	r := &reservation{unlocked: make(chan struct{})}
	rs.byDigest[d] = r
	return func() {
		rs.mu.Lock()
		defer rs.mu.Unlock()
		delete(rs.byDigest, d)
		close(r.unlocked)
	}, true
}
