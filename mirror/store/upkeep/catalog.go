package upkeep

import (
	"context"
	"hash/maphash"
	"iter"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Changes is the part of the catalog that a [Scrubber] needs.
type Changes interface {
	// Changes yields all changes in order, starting at the given sequence number.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
}

// Catalog is the part of the catalog that a [Syncer] needs.
type Catalog interface {
	Changes
	// SeqOf returns the sequence number of a version's change, or an error that matches
	// [io/fs.ErrNotExist].
	SeqOf(ctx context.Context, mv module.Version) (int64, error)
	// Wake returns a channel that becomes ready when the catalog next applies an entry.
	Wake() <-chan struct{}
}

// Names is the part of the catalog that a [Collector] needs to find out which blobs are referenced.
type Names interface {
	Changes
	// Next returns the sequence number that the next change will get.
	Next(ctx context.Context) (int64, error)
	// Manifests yields all manifests. It may omit those that are added meanwhile.
	Manifests(ctx context.Context) iter.Seq2[artifact.Manifest, error]
	// Settle waits until this catalog contains every entry that was committed before the call, or
	// that was in any node's log and could still be committed. It fails if this node is behind or
	// has no contact with a leader. It also fails if the catalog is damaged or has diverged, or if
	// the cluster rejects this node.
	Settle(ctx context.Context) error
}

// refFilter is the set of referenced blobs. It is a Bloom filter, to save memory with millions of
// versions. Well under 1% of unreferenced blobs are false positives. They are collected by a later
// pass, which uses a different seed.
type refFilter struct {
	names Names
	seed  maphash.Seed
	bits  []uint64
	// next is the sequence number of the first catalog change that is not in the filter yet.
	next int64
}

const (
	// filterBitsPerChange sizes the Bloom filter. Each catalog change refers to at most two blobs.
	filterBitsPerChange = 32
	minFilterWords      = 1 << 10 // minimum filter size, in 64-bit words
	maxFilterWords      = 8 << 20 // maximum filter size, equal to 64 MiB
	filterProbes        = 6       // number of bits set for each digest
	manifestsPerPause   = 1024    // number of manifests to read before pausing
)

// readRefFilter builds the filter from the whole catalog, calling pause at regular intervals.
func readRefFilter(ctx context.Context, names Names, pause func(context.Context) error) (*refFilter, error) {
	// Read the position before the manifests, so that catchUp later adds any changes made while we
	// read them.
	next, err := names.Next(ctx)
	if err != nil {
		return nil, err
	}

	s := &refFilter{names: names, seed: maphash.MakeSeed(), next: next,
		bits: make([]uint64, min(max(next*filterBitsPerChange/64, minFilterWords), maxFilterWords))}
	count := 0
	for man, err := range names.Manifests(ctx) {
		if err != nil {
			return nil, err
		}
		s.add(man)

		count++
		if count%manifestsPerPause == 0 {
			if err := pause(ctx); err != nil {
				return nil, err
			}
		}
	}
	return s, ctx.Err()
}

// catchUp adds the changes since the last call. It must be quick, because it may run while the
// collector holds a blob exclusively.
func (s *refFilter) catchUp(ctx context.Context) error {
	for c, err := range s.names.Changes(ctx, s.next) {
		if err != nil {
			return err
		}
		s.add(c.Manifest)
		s.next = c.Seq + 1
	}
	return ctx.Err()
}

func (s *refFilter) add(man artifact.Manifest) {
	for _, k := range []artifact.Kind{artifact.Info, artifact.Mod, artifact.Zip} {
		if ref := man.Ref(k); !ref.IsZero() {
			s.each(ref.Digest, func(word *uint64, bit uint64) bool { *word |= bit; return true })
		}
	}
}

// has reports whether a manifest may reference d.
func (s *refFilter) has(d artifact.Digest) bool {
	return s.each(d, func(word *uint64, bit uint64) bool { return *word&bit != 0 })
}

// each calls f for each bit of the Bloom filter to which the digest hashes. It stops and returns
// false as soon as f returns false.
func (s *refFilter) each(d artifact.Digest, f func(word *uint64, bit uint64) bool) bool {
	h := maphash.Bytes(s.seed, d[:])
	step := h>>32 | 1
	for range filterProbes {
		at := h % uint64(len(s.bits)*64)
		if !f(&s.bits[at/64], 1<<(at%64)) {
			return false
		}
		h += step
	}
	return true
}
