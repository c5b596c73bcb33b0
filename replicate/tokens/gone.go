package tokens

import (
	"context"
	"crypto/sha256"
	"slices"

	"modmirror/replicate/catalog"
)

// WasRevoked reports whether the cluster has revoked the personal token or session with an id. After
// an error, the result is false.
func (s *Tokens) WasRevoked(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	if s.config.Sync(ctx) != nil { // another node may just have revoked the token
		return false
	}
	revoked, err := s.config.Catalog.Revoked(ctx)
	hasID := func(hash [sha256.Size]byte) bool { return catalog.HashID(hash) == id }
	return err == nil && slices.ContainsFunc(revoked.Hashes, hasID)
}
