package peer

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"strings"
)

// Owner ranks the candidates for a key using rendezvous hashing (Thaler and Ravishankar 1998). The
// first one is the key's owner. All nodes compute the same order from the same candidates. When a
// candidate joins or leaves, only the keys for which it ranks first change their owner.
func Owner(key string, candidates []Member) []Member {
	type scored struct {
		score uint64
		Member
	}

	all := make([]scored, len(candidates))
	for i, m := range candidates {
		sum := sha256.Sum256([]byte(m.ID + "\x00" + key)) // unambiguous, since ids contain no zero byte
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
