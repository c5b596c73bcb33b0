package store

import (
	"context"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
)

// Durable returns nil once r is stored durably. It fsyncs the directory if needed, because a
// concurrent [Draft.Commit] or a crashed process may have renamed the blob into place without an
// fsync. It checks the size but not the digest. A blob that is in the trash is restored first. The
// error matches [fs.ErrNotExist], [artifact.ErrDamaged], or [artifact.ErrUnavailable] if the store
// has stopped writing.
func (s *Store) Durable(r artifact.Ref) error {
	if err := s.Err(); err != nil {
		return err
	}
	defer s.Reserve(r.Digest)()

	// Fast path for a missing blob, which is common: a new node calls Durable for every blob in the
	// catalog. Check the trash first: a reserved blob can move from the trash to the store but not
	// back, so this order cannot miss it.
	if s.isAbsent(trashName(r.Digest)) && s.isAbsent(blobName(r.Digest)) {
		return fmt.Errorf("open %v: %w", r, fs.ErrNotExist)
	}

	f, err := s.openRestored(context.Background(), r)
	if err != nil {
		return err
	}
	_ = f.Close() // closing a read-only file cannot lose data

	if err := s.shard(r.Digest).create(); err != nil {
		return err
	}
	return s.shard(r.Digest).sync()
}

// DurableIntact is like [Store.Durable], but also verifies the digest, once per process.
func (s *Store) DurableIntact(ctx context.Context, r artifact.Ref) error {
	defer s.Reserve(r.Digest)()
	f, err := s.OpenContext(ctx, r)
	if err != nil {
		return err
	}
	_ = f.Close() // closing a read-only file cannot lose data
	return s.Durable(r)
}
