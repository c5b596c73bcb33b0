package centre

import (
	"context"

	"modmirror/cmd/internal/api"
)

// SigningKey returns the key with which a central mirror signs data for its sites.
func (s *Server) SigningKey(r api.Request, _ api.SigningKeyRequest) (api.SigningKey, error) {
	key, err := s.config.Centre.Key(r.Context())
	return api.SigningKey{Key: key}, err
}

// ReplaceSigningKey replaces that key, and returns the new one.
func (s *Server) ReplaceSigningKey(r api.Request, q api.SigningKeyRequest) (api.SigningKey, error) {
	key, err := s.config.Centre.ReplaceKey(r.Context(), r.Actor(q.By))
	return api.SigningKey{Key: key}, err
}

// MayHaveHadEdges reports whether the cluster has ever made an edge token, even one that is revoked or
// has expired. The first such token makes the signing key. So does an export, and then the result is
// true without one. It is also true if the catalog cannot be read.
func (s *Server) MayHaveHadEdges(ctx context.Context) bool {
	key, _, err := s.config.Replica.Sites.SigningKey(ctx)
	return err != nil || key.Verifier != ""
}
