package admin

import (
	"modmirror/cmd/internal/api"
)

// SigningKey returns the key with which a central mirror signs data for its sites.
func (s Rules) SigningKey(r api.Request, _ api.SigningKeyRequest) (api.SigningKey, error) {
	key, err := s.Centre.Key(r.Context())
	return api.SigningKey{Key: key}, err
}

// ReplaceSigningKey replaces that key, and returns the new one.
func (s Rules) ReplaceSigningKey(r api.Request, q api.SigningKeyRequest) (api.SigningKey, error) {
	key, err := s.Centre.ReplaceKey(r.Context(), r.Actor(q.By))
	return api.SigningKey{Key: key}, err
}
