package store

import (
	"cmp"

	"modmirror/mirror/base/fairshare"
)

// maxVerifiedToFill is how many verified blobs a store from [OpenToFill] remembers.
const maxVerifiedToFill = 4096

// OpenToFill is like [Open], for callers that touch each blob only once, such as a restore. To save
// memory, the store remembers only a few blobs as verified.
func OpenToFill(dir string) (*Store, error) {
	s, err := Open(dir)
	if err != nil {
		return nil, err
	}

	s.verified.max = maxVerifiedToFill
	return s, nil
}

// Place is like [Draft.Commit], but does not fsync the directory. It is for callers that fill a
// whole store. Until [Store.SyncPlaced] is called, a crash may lose the blob, but cannot leave a
// partial one.
func (d *Draft) Place() error {
	defer d.Discard()
	defer d.store.Reserve(d.Ref().Digest)()
	return d.install()
}

// SyncPlaced makes all stored blobs durable, including those left by an interrupted process. It
// fsyncs each blob directory once.
func (s *Store) SyncPlaced() error {
	if err := s.Err(); err != nil {
		return err
	}

	var errs [Shards]error
	fairshare.Each(Shards, maxSyncs, func(i int) {
		if sh := &s.shards[i]; !s.isAbsent(sh.name) {
			errs[i] = cmp.Or(sh.create(), sh.sync())
		}
	})
	return cmp.Or(errs[:]...)
}
