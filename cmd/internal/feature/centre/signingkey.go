package centre

import (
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
