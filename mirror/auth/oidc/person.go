package oidc

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/go-jose/go-jose/v4/jwt"

	"modmirror/mirror/auth"
)

// person returns the name and rights of a person who has signed in. The claims must already be
// verified.
func (i *issuer) person(claims map[string]any) (auth.Reader, error) {
	name, err := i.personName(claims)
	if err != nil {
		return auth.Reader{}, err
	}

	r, matched := rightsOf(i.Rules, claims)
	overage := i.hasOverage(claims)
	switch {
	case !matched && overage:
		return r, fmt.Errorf("%s has no access to this mirror: %s", name, overageAdvice)
	case !matched:
		// A refused person loses their existing tokens. So identify the person to the caller only
		// if a stranger could not have chosen the same name.
		if i.Own || i.Client.PersonClaim == "" && !i.isPrivateAccount(claims) {
			r.Person = name
		}
		return r, fmt.Errorf("%s has no access to this mirror: no rule matches the account%s",
			name, i.missingClaims(claims))
	case overage:
		i.log.Warn("a person lacks rights: "+overageAdvice, "issuer", i.URL, "person", name)
	}

	r.Name, r.Person, r.Claims = name, name, i.claimsToKeep(claims, r.Read)
	return r, nil
}

// missingClaims returns an error message suffix that lists the claims required by the rules but not
// sent by the provider. It returns "" if none are missing.
func (i *issuer) missingClaims(claims map[string]any) string {
	names := slices.DeleteFunc(i.claimsInRules(), func(name string) bool { return lookUp(claims, name) != nil })
	if len(names) == 0 {
		return ""
	}
	return ", for which the provider sent no claim " + strings.Join(names, " or ")
}

// maxPerson is the maximum length of a person's name, in bytes.
const maxPerson = 128

// personName returns the name that identifies the person in tokens and in the audit log. A name
// with unsafe characters is rejected rather than sanitized, because the sanitized name could belong
// to someone else.
func (i *issuer) personName(claims map[string]any) (string, error) {
	claim := cmp.Or(i.Client.PersonClaim, "email")
	name := textOf(lookUp(claims, claim))
	// Some providers never send email_verified. By setting person-claim explicitly, the operator
	// declares that the claim can be trusted anyway.
	vouched := i.Client.PersonClaim != "" && claims["email_verified"] == nil

	switch {
	case name == "":
		return "", fmt.Errorf("the provider sent no claim %s; the operator must change scopes or person-claim", claim)
	case claim == "email" && !hasVerifiedEmail(claims) && !vouched:
		return "", errors.New("the provider has not verified the e-mail address; " +
			"if it never sends email_verified, the operator must set person-claim")
	case len(name) > maxPerson || strings.ContainsFunc(name, isUnsafeInName):
		return "", fmt.Errorf("the claim %s is %+.60q; want a name of at most %d bytes, without spaces or control characters",
			claim, name, maxPerson)
	case strings.Contains(name, "@"): // providers capitalize e-mail addresses inconsistently
		return strings.ToLower(name), nil
	}
	return name, nil
}

// isUnsafeInName reports whether c is invisible, or turns into an ASCII letter with a change of case,
// as the Kelvin sign does.
func isUnsafeInName(c rune) bool {
	if c < utf8.RuneSelf {
		return c <= ' ' || c > '~'
	}
	return !unicode.IsLetter(c) || unicode.ToLower(c) < utf8.RuneSelf || unicode.ToUpper(c) < utf8.RuneSelf
}

// claimsInRules returns the sorted names of the claims that the rules use.
func (i *issuer) claimsInRules() (names []string) {
	for _, rule := range i.Rules {
		names = slices.AppendSeq(names, maps.Keys(rule.Claims))
		for _, claim := range ClaimInPattern.FindAllString(strings.Join(rule.Read, " "), -1) {
			names = append(names, claim[1:len(claim)-1])
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// lacksClaims reports whether the ID token lacks a claim that the mirror uses. GitLab and Okta send
// some claims only from their userinfo endpoint.
func (i *issuer) lacksClaims(claims map[string]any) bool {
	names := append(i.claimsInRules(), cmp.Or(i.Client.PersonClaim, "email"))
	if slices.Contains(names, "email") {
		names = append(names, "email_verified")
	}
	return slices.ContainsFunc(names, func(name string) bool { return lookUp(claims, name) == nil })
}

// errNoUserInfo means that the userinfo endpoint is reachable but rejects this client. For example,
// AD FS does not accept the access token from a sign-in there.
var errNoUserInfo = errors.New("the provider's userinfo endpoint refuses the mirror")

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

	if p.issuer.missingClaims(claims) != missing {
		p.needsUserInfo.Store(true)
	}
	return nil
}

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

	switch status := resp.StatusCode; {
	case status >= http.StatusBadRequest && status <= http.StatusMethodNotAllowed:
		return nil, fmt.Errorf("%w with status %d", errNoUserInfo, status)
	case status != http.StatusOK:
		return nil, fmt.Errorf("it answers with status %d", status)
	}

	body, err := io.ReadAll(io.LimitReader(resp.Body, maxAnswer))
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
