// Package oidctest provides a fake OIDC provider for tests. It approves every sign-in immediately.
// Unlike a real provider, it lets an authorization code be reused, so that tests can exercise the
// mirror's own checks.
package oidctest

import (
	"cmp"
	"crypto/ed25519"
	"crypto/rand"
	"encoding/json"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/url"
	"sync"
	"testing"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"
	"golang.org/x/oauth2"
)

// ClientID is the only OAuth client ID that a Provider accepts.
const ClientID = "mirror"

// Behavior configures the responses of a Provider.
type Behavior struct {
	Claims   map[string]any // claims of the ID token; may override iss, aud, sub, exp and nonce
	UserInfo map[string]any // the userinfo response; if nil, that endpoint returns status 500
	Secret   string         // the client's secret; empty for a public client
	InForm   bool           // require the client secret in the POST form instead of the header
	Forged   bool           // sign the ID token with a key that the provider does not publish

	UserInfoStatus int  // if nonzero, the HTTP status that the userinfo endpoint returns
	Once           bool // each authorization code can be redeemed only once, as with a real provider
}

// Provider is a fake OIDC provider that listens on a loopback address.
type Provider struct {
	*httptest.Server
	key ed25519.PrivateKey

	mu       sync.Mutex
	behavior Behavior              // guarded by mu
	requests map[string]url.Values // the query of each sign-in, by code; guarded by mu
}

// New starts a provider, which stops when the test ends.
func New(t testing.TB, b Behavior) *Provider {
	p := &Provider{behavior: b, key: newKey(), requests: map[string]url.Values{}}
	p.Server = httptest.NewServer(http.HandlerFunc(p.serve))
	t.Cleanup(p.Close)
	return p
}

func newKey() ed25519.PrivateKey {
	_, key, _ := ed25519.GenerateKey(nil) // the default random source never fails
	return key
}

// Set replaces the provider's [Behavior] for subsequent requests.
func (p *Provider) Set(b Behavior) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.behavior = b
}

// ChangeKey replaces the signing key. The keys have no key IDs, so a verifier notices the change
// only when a signature fails.
func (p *Provider) ChangeKey() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.key = newKey()
}

// Authorize simulates a browser that opens the given sign-in URL. It returns the callback URL to
// which the provider redirects.
func (p *Provider) Authorize(page string) *url.URL {
	u, _ := url.Parse(page)
	q := u.Query()
	code := "code-" + rand.Text()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.requests[code] = q

	back, _ := url.Parse(q.Get("redirect_uri"))
	back.RawQuery = url.Values{"code": {code}, "state": {q.Get("state")}}.Encode()
	return back
}

func (p *Provider) serve(w http.ResponseWriter, r *http.Request) {
	if r.URL.Path == "/authorize" {
		http.Redirect(w, r, p.Authorize(r.URL.String()).String(), http.StatusFound)
		return
	}

	p.mu.Lock()
	defer p.mu.Unlock()

	status, answer := http.StatusOK, map[string]any{}
	switch r.URL.Path {
	case "/.well-known/openid-configuration":
		answer = map[string]any{
			"issuer":                 p.URL,
			"jwks_uri":               p.URL + "/keys",
			"authorization_endpoint": p.URL + "/authorize",
			"token_endpoint":         p.URL + "/token",
			"userinfo_endpoint":      p.URL + "/userinfo",
		}
	case "/keys":
		answer["keys"] = []jose.JSONWebKey{{Key: p.key.Public()}}
	case "/token":
		status, answer = p.token(r)
	case "/userinfo":
		answer = p.behavior.UserInfo
		if answer == nil || r.Header.Get("Authorization") != "Bearer access" {
			status = http.StatusInternalServerError
		}
		status = cmp.Or(p.behavior.UserInfoStatus, status)
	}

	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	_ = json.NewEncoder(w).Encode(answer) // a failed write shows up in the client as a truncated body
}

// token handles a request to the token endpoint, and returns the response's status and body. The
// caller must hold p.mu.
func (p *Provider) token(r *http.Request) (int, map[string]any) {
	b := p.behavior
	code := r.FormValue("code")
	id, secret, _ := r.BasicAuth()
	if b.InForm || b.Secret == "" {
		id, secret = r.FormValue("client_id"), r.FormValue("client_secret")
	}

	q := p.requests[code]
	if b.Once {
		delete(p.requests, code)
	}

	sameClient := id == ClientID && secret == b.Secret
	sameAttempt := q.Get("redirect_uri") == r.FormValue("redirect_uri") &&
		q.Get("code_challenge") == oauth2.S256ChallengeFromVerifier(r.FormValue("code_verifier"))
	if !sameClient || !sameAttempt {
		description := "got " + code + " " + secret
		return http.StatusBadRequest, map[string]any{"error": "invalid_grant", "error_description": description}
	}

	claims := map[string]any{"sub": "1", "nonce": q.Get("nonce")}
	maps.Copy(claims, b.Claims)
	key := p.key
	if b.Forged {
		key = newKey()
	}

	idToken := p.sign(key, claims)
	return http.StatusOK, map[string]any{"access_token": "access", "token_type": "Bearer", "id_token": idToken}
}

// JobToken returns a new JWT like the one that a CI job receives, with the audience [ClientID]. The
// given claims override the defaults for iss, aud, sub and exp.
func (p *Provider) JobToken(claims map[string]any) string {
	all := map[string]any{"jti": rand.Text(), "sub": "job"}
	maps.Copy(all, claims)
	return p.sign(p.key, all)
}

// sign returns a JWT with the claims, and with defaults for iss, aud and exp.
func (p *Provider) sign(key ed25519.PrivateKey, claims map[string]any) string {
	all := map[string]any{"iss": p.URL, "aud": ClientID, "exp": time.Now().Add(time.Hour).Unix()}
	maps.Copy(all, claims)

	signer, _ := jose.NewSigner(jose.SigningKey{Algorithm: jose.EdDSA, Key: key}, nil) // the key is valid
	token, _ := jwt.Signed(signer).Claims(all).Serialize()
	return token
}
