package sumdb

import (
	"context"
	"slices"
)

// maxOlderHeads limits a search through the heads before a committed one.
const maxOlderHeads = 16

// preferredHeads returns the older heads that suit the lookup of a record better than current, best
// first. See "Anchors" and "Signatures" in the package comment.
func (hist *history) preferredHeads(ctx context.Context, id int64, current head) (heads []head) {
	signed := hist.bestSigned(ctx, id, current, current)

	var lackKeys []head
	addAnchor := func(bits uint) {
		anchor, err := hist.anchor(ctx, current, bits)
		if err != nil || id >= anchor.N {
			return
		}
		if !anchor.hasKeysOf(signed) {
			lackKeys = append(lackKeys, anchor)
			anchor = hist.bestSigned(ctx, id, anchor, current)
		}
		if anchor.hasKeysOf(signed) {
			heads = append(heads, anchor)
		}
	}

	addAnchor(deepBits)
	addAnchor(anchorBits)
	if hist.config.Offline {
		heads = append(heads, lackKeys...)
	}
	if signed.hasSecond {
		// An anchor without it would fail every client that requires both signatures.
		heads = slices.DeleteFunc(heads, hist.lacksSecond)
	}
	if len(lackKeys) > 0 && len(heads) == 0 {
		// Until there is an anchor with the new key, a head whose edge is full on level 0 comes closest.
		addAnchor(tileHeight)
	}

	if signed.N < current.N {
		heads = append(heads, signed)
	}
	return heads
}

// bestSigned returns h, unless one of the heads just before it has more signatures and covers the
// record. That happens if a proxy, or a node of an older release, has dropped signatures from h.
func (hist *history) bestSigned(ctx context.Context, id int64, h, current head) head {
	key := sizePair{older: h.N, newer: current.N} // each new head starts a new search
	best, ok := hist.signedBefore.Get(key)
	if !ok {
		best = hist.searchSigned(ctx, h)
		if ctx.Err() == nil {
			hist.signedBefore.Put(key, best, int64(len(best.note)), noExpiry)
		}
	}

	if hist.lacksSecond(h) {
		// The late note may have arrived after the search, or lie further back.
		late, ok := hist.lateHeadWithSecond(ctx)
		if ok && late.N < h.N && (!best.hasSecond || late.N > best.N) {
			best = late
		}
	}

	if id < best.N && best.hasMoreKeysThan(h) {
		return best
	}
	return h
}

// searchSigned returns the newest head with the most signatures among h and those just before it.
func (hist *history) searchSigned(ctx context.Context, h head) head {
	best, below := h, h.N
	for range maxOlderHeads {
		older, err := hist.committedBelow(ctx, below)
		if err != nil {
			break
		}
		if older.hasMoreKeysThan(best) {
			best = older
		}
		below = older.N
	}
	return best
}
