package oidc

import (
	"cmp"
	"slices"
	"strings"
)

// scopes returns the scopes to request. Dex and Okta send a claim such as "groups" only if the
// scope of the same name is requested, but Google and GitLab reject scopes that they do not
// advertise. So with "scopes: auto", we request the defaults plus each advertised scope that is
// named like a claim in the rules.
func (i *issuer) scopes(offered []string) []string {
	if !slices.Equal(i.Client.Scopes, []string{"auto"}) {
		return i.Client.scopes()
	}
	all := Client{}.scopes()

	// Keycloak advertises the scopes of all clients in a realm, but rejects those that are not
	// assigned to our client. Its list is therefore of no use.
	if strings.Contains(i.URL, "/realms/") {
		return all
	}

	for _, claim := range i.claimsInRules() {
		if slices.Contains(offered, claim) && !slices.Contains(all, claim) {
			all = append(all, claim)
		}
	}
	return all
}

// scopes returns the scopes to ask for. A configured list replaces the default, but gains "openid",
// and "email" if that is the person claim. Some providers require "openid" to come first.
func (c Client) scopes() []string {
	if c.Scopes == nil {
		return []string{"openid", "email", "profile"}
	}

	all := []string{"openid"}
	if cmp.Or(c.PersonClaim, "email") == "email" {
		all = append(all, "email")
	}
	for _, scope := range c.Scopes {
		if !slices.Contains(all, scope) {
			all = append(all, scope)
		}
	}
	return all
}
