package oidc

import (
	"slices"
	"strings"
)

// scopes returns the scopes to ask for. Dex and Okta send a claim such as groups only for the scope
// of that name, while Google and GitLab refuse a scope that they do not list. So "scopes: auto"
// adds to the default each claim of the rules that the provider offers as a scope.
func (i *issuer) scopes(offered []string) []string {
	if !slices.Equal(i.Client.Scopes, []string{"auto"}) {
		return i.Client.scopes()
	}
	all := Client{}.scopes()

	// Keycloak lists the scopes of all clients of a realm, and refuses those of other clients.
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
