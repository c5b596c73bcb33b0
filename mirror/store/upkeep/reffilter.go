package upkeep

import (
	"context"
	"hash/maphash"

	"modmirror/mirror/artifact"
)

// refFilter is the set of referenced blobs. It is a Bloom filter, to save memory with millions of
// versions. Well under 1% of unreferenced blobs are false positives. They are collected by a later
// pass, which uses a different seed.
type refFilter struct {
	catalog Names
	seed    maphash.Seed
	bits    []uint64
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

	words := min(max(next*filterBitsPerChange/64, minFilterWords), maxFilterWords)
	s := &refFilter{catalog: names, seed: maphash.MakeSeed(), next: next, bits: make([]uint64, words)}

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

// catchUp adds the blobs that the catalog has gained since the last call to the filter. It must be
// quick, because the garbage collector may call it while it has locked a blob for deletion.
func (s *refFilter) catchUp(ctx context.Context) error {
	for c, err := range s.catalog.Changes(ctx, s.next) {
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
			s.eachBit(ref.Digest, func(word *uint64, bit uint64) bool {
				*word |= bit
				return true
			})
		}
	}
}

// has reports whether a manifest may reference d.
func (s *refFilter) has(d artifact.Digest) bool {
	return s.eachBit(d, func(word *uint64, bit uint64) bool { return *word&bit != 0 })
}

// eachBit calls f for each bit of the Bloom filter to which the digest hashes. It stops and returns
// false as soon as f returns false.
func (s *refFilter) eachBit(d artifact.Digest, f func(word *uint64, bit uint64) bool) bool {
	// Double hashing derives all bit positions from one hash. The step is odd, and so never zero.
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
