package tokens

import (
	"context"
	"errors"
	"io/fs"
)

// IsGone reports whether the cluster has no token with an id. After an error, the result is false.
func (s *Tokens) IsGone(ctx context.Context, id string) bool {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()

	if s.config.Sync(ctx) != nil { // another node may just have made the token
		return false
	}
	_, err := s.config.Catalog.TokenByID(ctx, id)
	return errors.Is(err, fs.ErrNotExist)
}
