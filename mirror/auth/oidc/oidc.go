// Package oidc lets clients log in with a JWT from an OIDC issuer, such as a CI job's identity
// token (OpenID Connect Core 1.0, section 2, RFC 7519). Rules map the token's claims to private
// modules:
//
//	{"iss":"https://gitlab.example.com","aud":"modmirror","project_path":"acme/shop",…}
//	claims project_path: acme/*  ->  may read git.example.com/acme
//
// A valid token has the configured issuer and audience, has not expired, is signed with one of the
// issuer's asymmetric keys, and matches a rule. Anyone can get tokens from a public issuer, so each
// [Rule] must specify the token's owner, unless [Issuer.Own] is set.
//
// An issuer with a [Client] can also be used for browser sign-ins; see [Provider].
//
// Keys come from the issuer's discovery document (OpenID Connect Discovery 1.0, section 4). They
// are saved in a file and refreshed hourly. If the issuer is down, they stay valid for a week, even
// across a restart. An unknown key or a wrong signature triggers a refresh, at most every 30
// seconds.
//
// Subpackage oidctest provides a fake issuer for tests.
package oidc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4"
	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
)

// Issuer is an issuer whose tokens are accepted.
type Issuer struct {
	URL string // the https URL, exactly as in the "iss" claim
	// Audience is the "aud" claim required of JWTs that clients send as credentials. If it is
	// empty, no such JWTs are accepted from this issuer.
	Audience string
	Rules    []Rule // a reader gets the rights of all matching rules

	// Own declares that this issuer gives tokens only to the company's own people and jobs. Its
	// rules then need not be restricted to an owner, such as a GitHub organization.
	Own bool

	// Client is set if people sign in with this issuer. Nodes compare their Issuers as JSON, even
	// with nodes that run earlier releases, so newer fields such as this one must be omitted when
	// empty.
	Client Client `json:",omitzero"`
}

// Config configures a Verifier.
type Config struct {
	Issuers   []Issuer
	Dir       string            // the directory for the saved keys; created if needed
	Transport http.RoundTripper // sends the requests to the issuers; nil means the default
	RetryFor  time.Duration     // the retry window for each issuer (see [retry.Host]); may be 0
	Log       *slog.Logger
}

// Verifier verifies the tokens of several issuers. It implements [auth.Verifier].
type Verifier struct {
	issuers   map[string]*issuer // the issuers that have an audience, by URL
	providers []*Provider
	keys      map[string]*keySet // the keys of all issuers, by URL
}

type issuer struct {
	Issuer
	keys *keySet
	log  *slog.Logger
}

// New returns a Verifier. It does not contact the issuers.
func New(c Config) (*Verifier, error) {
	if err := Check(c.Issuers); err != nil {
		return nil, err
	}

	v := &Verifier{issuers: map[string]*issuer{}, keys: map[string]*keySet{}}
	for _, i := range c.Issuers {
		if v.keys[i.URL] == nil {
			v.keys[i.URL] = newKeySet(i.URL, c)
		}

		entry := &issuer{Issuer: i, keys: v.keys[i.URL], log: c.Log}
		if i.Audience != "" {
			v.issuers[i.URL] = entry
		}
		if i.Client.ID != "" {
			p, err := newProvider(entry)
			if err != nil {
				return nil, err
			}
			v.providers = append(v.providers, p)
		}
	}

	return v, nil
}

// Providers returns the issuers that support browser sign-in, in configuration order.
func (v *Verifier) Providers() []*Provider { return v.providers }

// Close waits for running key fetches to finish, and prevents new ones.
func (v *Verifier) Close() {
	for _, keys := range v.keys {
		keys.close()
	}
}

// Check validates the configuration of issuers. An issuer may have one entry for JWTs and another
// one for people.
func Check(issuers []Issuer) error {
	forJWTs, forPeople := map[string]bool{}, map[string]bool{}
	for _, i := range issuers {
		if err := i.check(); err != nil {
			return err
		}

		hasJWTs, hasPeople := i.Audience != "", i.Client.ID != ""
		duplicate := hasJWTs && forJWTs[i.URL] || hasPeople && forPeople[i.URL]
		if duplicate {
			return fmt.Errorf("issuer %s: it is there twice: put all rules into one entry", i.URL)
		}
		if hasPeople && len(forPeople) > 0 {
			return fmt.Errorf("issuer %s: only one issuer may have a client-id, because a name must mean one person",
				i.URL)
		}

		if hasJWTs {
			forJWTs[i.URL] = true
		}
		if hasPeople {
			forPeople[i.URL] = true
		}
	}
	return nil
}

// isPlainURL reports whether u has a host, and no user, query or fragment.
func isPlainURL(u *url.URL) bool {
	return u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}

func (i *Issuer) check() error {
	u, err := url.Parse(i.URL)
	if err != nil || !isSecure(u, i.URL) || !isPlainURL(u) {
		return fmt.Errorf("issuer %q: want its URL as in the claim iss, such as https://gitlab.example.com", i.URL)
	}

	hasClientSettings := i.Client.SecretFile != "" || i.Client.Scopes != nil || i.Client.PersonClaim != ""
	switch {
	case i.Client.ID == "" && hasClientSettings:
		return fmt.Errorf("issuer %s: client-secret-file, scopes and person-claim need a client-id", i.URL)
	case i.Audience == "" && i.Client.ID == "":
		return fmt.Errorf("issuer %s: an audience is needed, such as the URL of this mirror, or a client-id for people: "+
			"a token for another service must not be valid here", i.URL)
	case len(i.Rules) == 0:
		return fmt.Errorf("issuer %s: without rules, nobody can log in", i.URL)
	case i.Own && isShared(u):
		return fmt.Errorf("issuer %s: it gives tokens to strangers too: leave out own, and name the owner in each rule",
			i.URL)
	}

	for _, r := range i.Rules {
		err := r.check(!i.Own && !tenantIssuer.MatchString(i.URL))
		if errors.Is(err, errNoOwner) && !isShared(u) {
			err = fmt.Errorf("%w; if only your company gets tokens of this issuer, add `own: true` to it", err)
		}
		if err != nil {
			return fmt.Errorf("issuer %s: %w", i.URL, err)
		}
	}

	return nil
}

// algorithms lists the accepted signatures. All are asymmetric, because with a symmetric key every
// verifier could also sign tokens.
var algorithms = []jose.SignatureAlgorithm{
	jose.RS256, jose.RS384, jose.RS512,
	jose.PS256, jose.PS384, jose.PS512,
	jose.ES256, jose.ES384, jose.ES512,
	jose.EdDSA,
}

const (
	leeway    = 30 * time.Second // allowed clock skew between the issuer and this node
	maxClaims = 16 << 10         // the size limit of a token, in bytes
)

// Verify implements [auth.Verifier].
func (v *Verifier) Verify(ctx context.Context, credential string) (auth.Reader, error) {
	if len(credential) > 2*maxClaims || strings.Count(credential, ".") != 2 {
		return auth.Reader{}, fmt.Errorf("no JWT: %w", fs.ErrNotExist)
	}
	token, err := jwt.ParseSigned(credential, algorithms)
	if err != nil {
		return auth.Reader{}, fmt.Errorf("no JWT with an asymmetric signature: %w", fs.ErrNotExist)
	}

	var from struct {
		Issuer string `json:"iss"`
	}
	if err := token.UnsafeClaimsWithoutVerification(&from); err != nil {
		return auth.Reader{}, fmt.Errorf("no JWT: %w", fs.ErrNotExist)
	}
	i := v.issuers[CanonicalIssuer(from.Issuer)]
	if i == nil {
		return auth.Reader{}, fmt.Errorf("the issuer %.100q is not configured here: %w", from.Issuer, fs.ErrNotExist)
	}

	if len(credential) > maxClaims {
		return auth.Reader{}, fmt.Errorf("the JWT has more than %d KiB; let its issuer send fewer groups",
			maxClaims>>10)
	}
	return i.verify(ctx, token, time.Now())
}

// verify checks a token that claims to come from this issuer, and returns its reader.
func (i *issuer) verify(ctx context.Context, token *jwt.JSONWebToken, now time.Time) (r auth.Reader, err error) {
	var known jwt.Claims
	var all map[string]any
	if err := i.keys.verify(ctx, token, now, &known, &all); err != nil {
		return r, fmt.Errorf("the JWT is not valid: %w", err)
	}

	r, err = i.reader(known, all, now)
	if err != nil {
		// Log the reason, because many tools do not show it to their user.
		i.log.Info("a JWT of a known issuer is refused", "issuer", i.URL, "subject", displaySubject(known), "err", err)
	}
	return r, err
}

// displaySubject returns the subject of a token in a short, printable form.
func displaySubject(c jwt.Claims) string {
	const maxBytes = 200
	return artifact.Truncate(artifact.PlainText(c.Subject), maxBytes)
}

// reader validates a JWT's claims and returns the identity and rights that they grant. The caller
// must have verified the signature.
func (i *issuer) reader(known jwt.Claims, all map[string]any, now time.Time) (r auth.Reader, err error) {
	if err := i.validate(known, i.Audience, now); err != nil {
		return r, err
	}

	r, matched := rightsOf(i.Rules, all)
	if !matched && i.hasOverage(all) {
		return r, errors.New(overageAdvice)
	}
	// Reject the token instead of returning a reader without rights. Otherwise any token from this
	// issuer would satisfy --require-login.
	if !matched {
		return r, noRuleError(known.Subject)
	}

	// If people also sign in through this issuer, its admin rules are meant for them. A CI job that
	// an admin starts may match the same rules, but must not become an admin.
	r.Admin = r.Admin && i.Client.ID == ""
	r.Name = displaySubject(known) + " of " + strings.TrimPrefix(i.URL, "https://")
	r.Expires = known.Expiry.Time().Add(leeway)
	return r, nil
}

// validate checks the issuer, the audience and the times of a token.
func (i *issuer) validate(known jwt.Claims, audience string, now time.Time) error {
	if known.Expiry == nil {
		return errors.New("the JWT has no expiry")
	}

	known.Issuer = CanonicalIssuer(known.Issuer)
	want := jwt.Expected{Issuer: i.URL, AnyAudience: jwt.Audience{audience}, Time: now}
	if err := known.ValidateWithLeeway(want, leeway); err != nil {
		return fmt.Errorf("the JWT is not valid: %s; want the audience %q and a time that is now",
			strings.TrimPrefix(err.Error(), "go-jose/go-jose/jwt: "), audience)
	}
	return nil
}

// errUnknownKey means that the token's key is not among the cached keys of the issuer.
var errUnknownKey = errors.New("it is signed with a key that the issuer does not publish")

// errSignature means that the token is forged, or that the issuer has a new key under an old id.
var errSignature = errors.New("its signature is wrong; if the issuer has just changed its key, try again in a minute")

// verifyClaims verifies the signature of token with each candidate key, and decodes the claims.
func verifyClaims(token *jwt.JSONWebToken, keys []jose.JSONWebKey, into ...any) error {
	err := errUnknownKey
	for _, k := range keys {
		h := token.Headers[0]
		otherID := h.KeyID != "" && k.KeyID != h.KeyID
		otherAlgorithm := k.Algorithm != "" && k.Algorithm != h.Algorithm
		if otherID || otherAlgorithm {
			continue
		}

		if token.Claims(k.Key, into...) == nil {
			return nil
		}
		err = errSignature
	}
	return err
}

// parseKeys returns the public keys for signatures in a JWK set (RFC 7517). It skips keys of kinds
// that it does not know.
func parseKeys(set []byte) (keys []jose.JSONWebKey, err error) {
	var all struct{ Keys []json.RawMessage }
	if err := json.Unmarshal(set, &all); err != nil {
		return nil, err
	}

	for _, raw := range all.Keys[:min(len(all.Keys), maxKeys)] {
		var k jose.JSONWebKey
		if err := k.UnmarshalJSON(raw); err != nil {
			continue
		}
		forSignatures := k.Use == "" || k.Use == "sig"
		if k.Valid() && k.IsPublic() && forSignatures {
			keys = append(keys, k)
		}
	}

	if len(keys) == 0 {
		return nil, errors.New("there is no public key for signatures in it")
	}
	return keys, nil
}

// maxKeys is the maximum number of keys that parseKeys reads from a JWK set.
const maxKeys = 100
