package store

import (
	"sync"

	"modmirror/mirror/artifact"
)

// reservations keep a blob from being deleted after this node has found it and before it has
// acknowledged it to a peer. Moving a blob to the trash, or deleting it from there, requires
// exclusive access.
type reservations struct {
	mu sync.Mutex
	of map[artifact.Digest]*reservation // guarded by mu
}

// reservation is a lock on one blob. It is either shared by the callers of [Store.Reserve], or held
// exclusively in order to remove the blob.
type reservation struct {
	holders int
	// busy is non-nil if the lock is held exclusively, and is closed when the lock is released.
	busy chan struct{}
}

// Reserve keeps d from being moved to the trash or deleted there, until release is called. The
// blob need not exist. Reservations are shared and may nest. Reserve waits while the blob is being
// moved.
func (s *Store) Reserve(d artifact.Digest) (release func()) {
	all := &s.reserved
	for {
		all.mu.Lock()
		r := all.of[d]
		if r == nil {
			r = &reservation{}
			all.of[d] = r
		}

		if r.busy == nil {
			r.holders++
			all.mu.Unlock()
			return sync.OnceFunc(func() { all.release(d, r) })
		}

		wait := r.busy
		all.mu.Unlock()
		<-wait
	}
}

func (all *reservations) release(d artifact.Digest, r *reservation) {
	all.mu.Lock()
	defer all.mu.Unlock()

	r.holders--
	if r.holders == 0 {
		delete(all.of, d)
	}
}

// beginRemoval takes exclusive access to a blob until done is called. It returns false if the blob
// is reserved. If the store no longer accepts writes, it returns false and an error.
func (s *Store) beginRemoval(d artifact.Digest) (done func(), ok bool, err error) {
	if err := s.Err(); err != nil {
		return nil, false, err
	}

	done, ok = s.reserved.exclusive(d)
	return done, ok, nil
}

// exclusive blocks all reservations of d until done is called. It fails if d is reserved.
func (all *reservations) exclusive(d artifact.Digest) (done func(), ok bool) {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.of[d] != nil {
		return nil, false
	}

	r := &reservation{busy: make(chan struct{})}
	all.of[d] = r
	return func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.of, d)
		close(r.busy)
	}, true
}
