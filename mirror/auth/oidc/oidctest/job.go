package oidctest

import (
	"crypto/rand"
	"maps"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
)

// JobToken returns a new JWT for the audience [ClientID], as a CI job gets it. claims replace iss,
// aud, sub and exp.
func (p *Provider) JobToken(claims map[string]any) string {
	all := map[string]any{"iss": p.URL, "aud": ClientID, "sub": "job", "exp": time.Now().Add(time.Hour).Unix(), "jti": rand.Text()}
	maps.Copy(all, claims)

	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: p.key}, nil) // the key is valid
	token, _ := jwt.Signed(signer).Claims(all).Serialize()
	return token
}
