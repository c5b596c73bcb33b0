package oidc

import (
	"errors"
	"fmt"
	"net/url"
)

// Check validates the configuration of issuers. An issuer may be listed twice: once for the JWTs
// that clients send as credentials, and once for browser sign-ins.
func Check(issuers []Issuer) error {
	forJWTs, forPeople := map[string]bool{}, map[string]bool{}
	for _, i := range issuers {
		if err := i.check(); err != nil {
			return err
		}

		hasJWTs, hasPeople := i.Audience != "", i.Client.ID != ""
		duplicate := hasJWTs && forJWTs[i.URL] || hasPeople && forPeople[i.URL]
		if duplicate {
			return fmt.Errorf("issuer %s: it is listed twice: put all rules into one entry", i.URL)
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

	needsOwner := !i.Own && !tenantIssuer.MatchString(i.URL)
	for _, r := range i.Rules {
		err := r.check(needsOwner)
		if errors.Is(err, errNoOwner) && !isShared(u) {
			err = fmt.Errorf("%w; if only your company gets tokens from this issuer, add `own: true` to it", err)
		}
		if err != nil {
			return fmt.Errorf("issuer %s: %w", i.URL, err)
		}
	}

	return nil
}

// isPlainURL reports whether u has a host, and no user, query or fragment.
func isPlainURL(u *url.URL) bool {
	return u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == ""
}
