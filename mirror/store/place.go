package store

import (
	"cmp"

	"modmirror/mirror/artifact"
)

// Place is [Draft.Commit] without the fsync of the directory, for a caller that fills a whole store.
// Until [Store.SyncPlaced], a crash may lose the blob, but leaves no partial one.
func (d *Draft) Place() error {
	defer d.Discard()
	defer d.s.Reserve(d.Ref().Digest)()
	return d.install()
}

// SyncPlaced makes stored blobs durable, also those that an interrupted process has placed. It
// fsyncs each of their directories once.
func (s *Store) SyncPlaced(refs []artifact.Ref) error {
	if err := s.Err(); err != nil {
		return err
	}

	var used [Shards]bool
	for _, r := range refs {
		used[r.Digest[0]] = true
	}

	var errs [Shards]error
	inParallel(Shards, func(i int) {
		if used[i] {
			errs[i] = cmp.Or(s.shards[i].create(), s.shards[i].sync())
		}
	})
	return cmp.Or(errs[:]...)
}
