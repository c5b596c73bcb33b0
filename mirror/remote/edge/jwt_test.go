package edge

import (
	"crypto/ed25519"
	"encoding/json"
	"fmt"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/oidc"
)

func TestNewJWTsWorkForOfflineTokens(t *testing.T) {
	simulate(t, func(t *testing.T, centre *fakeCentre, s *site, _ string) {
		const issuer = "https://issuer.example"
		public, key, _ := ed25519.GenerateKey(nil)
		_, otherKey, _ := ed25519.GenerateKey(nil)
		jobs := 0
		job := func(key ed25519.PrivateKey, audience string, life time.Duration) string {
			jobs++
			signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil)
			token, _ := jwt.Signed(signer).Claims(map[string]any{"iss": issuer, "aud": audience, "sub": fmt.Sprint(jobs),
				"exp": time.Now().Add(life).Unix()}).Serialize()
			return token
		}

		keys, _ := json.Marshal(jose.JSONWebKeySet{Keys: []jose.JSONWebKey{{Key: public}}})
		centre.change(func() {
			centre.issuers = Issuers{Digest: "1", List: []oidc.Delegation{
				{URL: issuer, Audience: "mirror", Keys: keys, Rules: []oidc.Rule{{Read: []string{"corp.example"}}}}}}
		})
		pass(10 * time.Second)
		s.want("while the centre refuses it", artifact.ErrLogin, job(key, "mirror", time.Hour))

		centre.answerWith(silent)
		s.want("before the edge has noticed the outage", nil, job(key, "mirror", time.Hour))

		pass(offlineTime - time.Minute)
		last := job(key, "mirror", time.Hour)
		s.want("in the outage", nil, last)
		s.want("in the outage", artifact.ErrLogin,
			job(otherKey, "mirror", time.Hour), job(key, "other", time.Hour), job(key, "mirror", -time.Hour))

		pass(2 * time.Minute)
		s.want("after the offline time", artifact.ErrUnavailable, last, job(key, "mirror", time.Hour))

		centre.answerWith(nil)
		centre.change(func() { centre.issuers = Issuers{} })
		pass(time.Minute)
		centre.answerWith(down)
		s.want("without the issuer", artifact.ErrUnavailable, last, job(key, "mirror", time.Hour))
	})
}
