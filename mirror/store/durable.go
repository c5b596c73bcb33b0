package store

import (
	"context"
	"fmt"
	"io/fs"

	"modmirror/mirror/artifact"
)

// Durable returns nil once r is stored durably. It fsyncs the directory if needed, because another
// commit or a crashed process may have renamed the blob without doing so. It checks only the size,
// and restores a blob from the trash. The error matches [fs.ErrNotExist], [artifact.ErrDamaged],
// or [artifact.ErrUnavailable] if the store has stopped writing.
func (s *Store) Durable(r artifact.Ref) error {
	if err := s.Err(); err != nil {
		return err
	}
	defer s.Reserve(r.Digest)()

	// A new node asks this for every blob. The trash comes first, because a reserved blob can leave
	// it, but cannot enter it.
	if s.isAbsent(trashName(r.Digest)) && s.isAbsent(blobName(r.Digest)) {
		return fmt.Errorf("open %v: %w", r, fs.ErrNotExist)
	}

	f, err := s.openRestored(context.Background(), r)
	if err != nil {
		return err
	}
	_ = f.Close() // nothing was read

	if err := s.shard(r.Digest).create(); err != nil {
		return err
	}
	return s.shard(r.Digest).sync()
}

// DurableIntact is Durable, and also requires that this process has verified the digest.
func (s *Store) DurableIntact(ctx context.Context, r artifact.Ref) error {
	defer s.Reserve(r.Digest)()
	f, err := s.OpenContext(ctx, r)
	if err != nil {
		return err
	}
	_ = f.Close() // it was only read
	return s.Durable(r)
}
