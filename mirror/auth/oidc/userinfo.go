package oidc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/go-jose/go-jose/v4/jwt"
)

// errNoUserInfo means that the userinfo endpoint is reachable but rejects this client. For example,
// the userinfo endpoint of AD FS does not accept the access token issued at sign-in.
var errNoUserInfo = errors.New("the provider's userinfo endpoint refuses the mirror")

// lacksClaims reports whether the ID token lacks a claim that the mirror uses. GitLab and Okta send
// some claims only from their userinfo endpoint.
func (i *issuer) lacksClaims(claims map[string]any) bool {
	names := append(i.claimsInRules(), cmp.Or(i.Client.PersonClaim, "email"))
	if slices.Contains(names, "email") {
		names = append(names, "email_verified")
	}
	return slices.ContainsFunc(names, func(name string) bool { return lookUp(claims, name) == nil })
}

// addUserInfo fills in missing claims from the userinfo endpoint (OpenID Connect Core 1.0, 5.3).
func (p *Provider) addUserInfo(ctx context.Context, endpoint, accessToken string, claims map[string]any) error {
	info, err := p.userInfo(ctx, endpoint, accessToken)
	if errors.Is(err, errNoUserInfo) && !p.needsUserInfo.Load() {
		return err
	}
	if err != nil {
		return unreachable(fmt.Errorf("userinfo: %v", err))
	}
	if info["sub"] != nil && textOf(info["sub"]) != textOf(claims["sub"]) {
		return errors.New("the provider's userinfo is about another account")
	}

	// The ID token and the userinfo response may contain different e-mail addresses. Make sure that
	// email_verified from one of them cannot vouch for the address from the other.
	if claims["email"] == nil {
		delete(claims, "email_verified")
	} else if !strings.EqualFold(textOf(info["email"]), textOf(claims["email"])) {
		delete(info, "email_verified")
	}

	missing := p.issuer.missingClaims(claims)
	for name, value := range info {
		if claims[name] == nil {
			claims[name] = value
		}
	}

	// If the endpoint supplied a claim that the rules use, later sign-ins must not fall back to the
	// ID token alone. From now on, the check above treats a rejection as an outage.
	if p.issuer.missingClaims(claims) != missing {
		p.needsUserInfo.Store(true)
	}
	return nil
}

// userInfo fetches the person's claims from the userinfo endpoint, which may send them as JSON or
// as a signed JWT.
func (p *Provider) userInfo(ctx context.Context, endpoint, accessToken string) (info map[string]any, err error) {
	keys := p.issuer.keys
	if err := keys.checkEndpoint("userinfo", endpoint); err != nil {
		return nil, err
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodGet, endpoint, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+accessToken)

	resp, err := keys.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()

	status := resp.StatusCode
	switch {
	case status >= http.StatusBadRequest && status <= http.StatusMethodNotAllowed:
		return nil, fmt.Errorf("%w with status %d", errNoUserInfo, status)
	case status != http.StatusOK:
		return nil, fmt.Errorf("it returns status %d", status)
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	if err != nil {
		return nil, err
	}
	if signed, parseErr := jwt.ParseSigned(string(body), algorithms); parseErr == nil {
		err = keys.verify(ctx, signed, time.Now(), &info)
	} else {
		err = json.Unmarshal(body, &info)
	}
	return info, err
}
