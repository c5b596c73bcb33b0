package store

import (
	"sync"

	"modmirror/mirror/artifact"
)

// reservations keep a blob in place between the check that it exists and the acknowledgement to
// another node. Moving a blob to the trash, or deleting it there, needs exclusive access.
type reservations struct {
	mu sync.Mutex
	of map[artifact.Digest]*reservation // guarded by mu
}

// reservation is either shared by its holders or exclusive.
type reservation struct {
	holders int
	busy    chan struct{} // non-nil if exclusive; closed when that access ends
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

// beginRemoval takes exclusive access to d until done is called. ok is false if d is reserved, and
// also, with an error, if the store has stopped writing.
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
