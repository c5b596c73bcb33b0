package oidc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"time"
)

// discovery is the document in which an issuer publishes its endpoints and capabilities (OpenID
// Connect Discovery 1.0, section 3).
type discovery struct {
	Issuer        string   `json:"issuer"`
	Keys          string   `json:"jwks_uri"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	UserInfo      string   `json:"userinfo_endpoint"`
	AuthMethods   []string `json:"token_endpoint_auth_methods_supported"`
	Scopes        []string `json:"scopes_supported"`
}

func (s *keySet) discover(ctx context.Context) (doc discovery, err error) {
	b, err := s.get(ctx, strings.TrimSuffix(s.issuer, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return doc, err
	}

	if err := json.Unmarshal(b, &doc); err != nil {
		return doc, fmt.Errorf("its discovery document: %w", err)
	}
	if CanonicalIssuer(doc.Issuer) != s.issuer {
		return doc, &WrongIssuerError{Named: doc.Issuer}
	}
	return doc, nil
}

// WrongIssuerError means that the issuer in the discovery document differs from the configured one.
type WrongIssuerError struct{ Named string }

func (e *WrongIssuerError) Error() string {
	return fmt.Sprintf("its discovery document belongs to %.200q: %s", e.Named, e.Advice())
}

// Advice returns a suggestion for correcting the configuration.
func (e *WrongIssuerError) Advice() string {
	if strings.Contains(strings.ToLower(e.Named), "{tenantid}") {
		return tenantAdvice
	}
	return "write the issuer in the same way"
}

// Probe checks that an issuer's discovery document and keys can be fetched, in the same way that a
// node fetches them. It saves nothing. The transport may be nil.
func Probe(ctx context.Context, i Issuer, transport http.RoundTripper) error {
	keys := &keySet{issuer: i.URL, client: newClient(i.URL, transport)}
	if _, _, err := keys.fetch(ctx, time.Now()); err != nil || i.Client.ID == "" {
		return err
	}

	_, err := keys.discoverSignIn(ctx)
	return err
}

// discoverSignIn is like discover, but also checks the endpoints that a browser sign-in needs.
func (s *keySet) discoverSignIn(ctx context.Context) (discovery, error) {
	doc, err := s.discover(ctx)
	if err != nil {
		return doc, err
	}
	if err := s.checkEndpoint("sign-in", doc.Authorization); err != nil {
		return doc, err
	}
	return doc, s.checkEndpoint("tokens", doc.Token)
}

func (s *keySet) checkEndpoint(purpose, endpoint string) error {
	if u, err := url.Parse(endpoint); err != nil || !isSecure(u, s.issuer) {
		return fmt.Errorf("its discovery document names no https URL for %s, but %.200q", purpose, endpoint)
	}
	return nil
}

// isSecure reports whether it is safe to contact an issuer at u. That normally requires https. If
// the issuer itself uses http, as a local trial of Keycloak does, loopback http URLs are allowed
// too.
func isSecure(u *url.URL, issuer string) bool {
	if u.Scheme != "http" || !strings.HasPrefix(issuer, "http://") {
		return u.Scheme == "https"
	}
	addr, _ := netip.ParseAddr(u.Hostname()) // on error, addr is zero, which is not a loopback address
	return addr.IsLoopback() || u.Hostname() == "localhost"
}
