package oidc

import (
	"context"
	"encoding/json"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
)

// discovery is the discovery document of an issuer.
type discovery struct {
	Issuer        string   `json:"issuer"`
	Keys          string   `json:"jwks_uri"`
	Authorization string   `json:"authorization_endpoint"`
	Token         string   `json:"token_endpoint"`
	UserInfo      string   `json:"userinfo_endpoint"`
	AuthMethods   []string `json:"token_endpoint_auth_methods_supported"`
}

func (s *keySet) discover(ctx context.Context) (doc discovery, err error) {
	b, err := s.get(ctx, strings.TrimSuffix(s.issuer, "/")+"/.well-known/openid-configuration")
	if err != nil {
		return doc, err
	}
	if err := json.Unmarshal(b, &doc); err != nil {
		return doc, fmt.Errorf("its discovery document: %w", err)
	}
	if doc.Issuer != s.issuer {
		return doc, fmt.Errorf("its discovery document is that of %.200q: write the issuer in the same way", doc.Issuer)
	}
	return doc, nil
}

func (s *keySet) checkEndpoint(purpose, endpoint string) error {
	if u, err := url.Parse(endpoint); err != nil || !isSecure(u, s.issuer) {
		return fmt.Errorf("its discovery document names no https URL for %s, but %.200q", purpose, endpoint)
	}
	return nil
}

// isSecure reports whether a URL of an issuer uses https. An issuer that uses http on this machine,
// such as a trial of Keycloak, may also name local http URLs.
func isSecure(u *url.URL, issuer string) bool {
	if u.Scheme != "http" || !strings.HasPrefix(issuer, "http://") {
		return u.Scheme == "https"
	}
	addr, _ := netip.ParseAddr(u.Hostname()) // the zero address is not loopback
	return addr.IsLoopback() || u.Hostname() == "localhost"
}
