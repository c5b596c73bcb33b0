package sumdb

import "context"

// maxOlderHeads limits a search through the heads before the newest committed one.
const maxOlderHeads = 16

// preferredHeads returns the older heads that suit the lookup of a record better than current, best
// first. See "Anchors" and "Signatures" in the package comment.
func (hist *history) preferredHeads(ctx context.Context, id int64, current head) (heads []head) {
	signed := hist.bestSigned(ctx, current)
	if id >= signed.N {
		signed = current
	}

	lacksKeys := false
	addAnchor := func(bits uint) {
		anchor, err := hist.anchor(ctx, current, bits)
		if err != nil || id >= anchor.N {
			return
		}
		if anchor.hasKeysOf(signed) {
			heads = append(heads, anchor)
		} else {
			lacksKeys = true
		}
	}

	addAnchor(deepBits)
	addAnchor(anchorBits)
	if lacksKeys && len(heads) == 0 {
		// Until there is an anchor with the new key, a head whose edge is full on level 0 comes closest.
		addAnchor(tileHeight)
	}

	if signed.N < current.N {
		heads = append(heads, signed)
	}
	return heads
}

// bestSignedResult is a cached result of [history.bestSigned].
type bestSignedResult struct{ current, best head }

// bestSigned returns current, unless one of the heads just before it has more signatures. That
// happens if a proxy, or a node of an older release, has dropped signatures from current.
func (hist *history) bestSigned(ctx context.Context, current head) head {
	if c := hist.lastBestSigned.Load(); c != nil && c.current.Tree == current.Tree && c.current.hasKeysOf(current) {
		return c.best
	}

	best, below := current, current.N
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

	if ctx.Err() == nil {
		hist.lastBestSigned.Store(&bestSignedResult{current: current, best: best})
	}
	return best
}
