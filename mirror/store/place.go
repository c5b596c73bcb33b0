package store

import "cmp"

// OpenToFill is [Open] for a caller that handles each blob once, such as a restore. To save memory,
// the store remembers only a few blobs as verified.
func OpenToFill(dir string) (*Store, error) {
	s, err := Open(dir)
	if err != nil {
		return nil, err
	}

	s.verified.max = 4096
	return s, nil
}

// Place is [Draft.Commit] without the fsync of the directory, for a caller that fills a whole store.
// Until [Store.SyncPlaced], a crash may lose the blob, but leaves no partial one.
func (d *Draft) Place() error {
	defer d.Discard()
	defer d.s.Reserve(d.Ref().Digest)()
	return d.install()
}

// SyncPlaced makes all stored blobs durable, also those that an interrupted process has placed. It
// fsyncs each of their directories once.
func (s *Store) SyncPlaced() error {
	if err := s.Err(); err != nil {
		return err
	}

	var errs [Shards]error
	inParallel(Shards, func(i int) {
		if sh := &s.shards[i]; !s.isAbsent(sh.name) {
			errs[i] = cmp.Or(sh.create(), sh.sync())
		}
	})
	return cmp.Or(errs[:]...)
}
