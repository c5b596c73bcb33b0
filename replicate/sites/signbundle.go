package sites

import (
	"context"
	"crypto/sha256"

	"modmirror/mirror/remote/rules"
)

// SignBundle is [Centre.Sign] for the SHA-256 of a bundle's list of contents, which may be large.
func (c *Centre) SignBundle(ctx context.Context, digest [sha256.Size]byte) ([]byte, error) {
	return c.sign(ctx, rules.Statement{Kind: rules.KindBundle, For: rules.ForBundle, Digest: digest})
}
