package peer

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

// Owner returns the candidates in the order in which they are asked for key. Nodes with the same
// candidates get the same order. When a candidate joins or leaves, only its own keys move
// (rendezvous hashing, Thaler and Ravishankar 1998).
func Owner(key string, candidates []Member) []Member {
	type scored struct {
		score uint64
		Member
	}

	all := make([]scored, len(candidates))
	for i, m := range candidates {
		sum := sha256.Sum256([]byte(m.ID + "\x00" + key)) // no id contains a zero byte
		all[i] = scored{binary.BigEndian.Uint64(sum[:]), m}
	}
	slices.SortFunc(all, func(a, b scored) int {
		return cmp.Or(cmp.Compare(b.score, a.score), strings.Compare(a.ID, b.ID))
	})

	out := make([]Member, len(all))
	for i, s := range all {
		out[i] = s.Member
	}
	return out
}
