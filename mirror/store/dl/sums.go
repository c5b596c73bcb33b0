package dl

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/base/lru"
	"modmirror/mirror/base/task"
)

// SumSuffix turns the name of an archive into the name of the file with its hash.
const SumSuffix = ".sha256"

// Sums computes the SHA-256 of archives, and keeps them in memory. It is safe for concurrent use.
type Sums struct {
	known   lru.Cache[artifact.Digest, string] // by the digest of the module zip
	hashing task.Semaphore                     // one slot, so that no archive is hashed twice
}

// NewSums returns a Sums that knows no hash.
func NewSums() *Sums {
	return &Sums{known: lru.New[artifact.Digest, string](4 << 20), hashing: make(task.Semaphore, 1)}
}

// Known returns the hash of the archive for a module zip, if it has been computed.
func (s *Sums) Known(zip artifact.Ref) (sum string, ok bool) { return s.known.Get(zip.Digest) }

// Of returns the hash of the archive of t. It reads the verified module zip only the first time.
func (s *Sums) Of(ctx context.Context, t toolchain.Toolchain, module io.ReaderAt, zip artifact.Ref) (string, error) {
	if sum, ok := s.Known(zip); ok {
		return sum, nil
	}
	if !s.hashing.Acquire(ctx) {
		return "", context.Cause(ctx)
	}
	defer s.hashing.Release()

	if sum, ok := s.Known(zip); ok {
		return sum, nil
	}
	archive, err := Open(ctx, t, module, zip)
	if err != nil {
		return "", err
	}
	h := sha256.New()
	if err := archive.Send(h); err != nil {
		return "", err
	}

	const noExpiry = 0
	sum := hex.EncodeToString(h.Sum(nil))
	s.known.Put(zip.Digest, sum, int64(len(sum)), noExpiry)
	return sum, nil
}
