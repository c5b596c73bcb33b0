package oidc

import (
	"slices"
	"strings"
)

// scopes returns the scopes to ask for. Dex and Okta send a claim such as groups only for the scope
// of that name, while Google and GitLab refuse a scope that they do not list. So the default has
// each claim of the rules that the provider offers as a scope.
func (i *issuer) scopes(offered []string) []string {
	all := i.Client.scopes()

	// Keycloak lists the scopes of all clients of a realm, and refuses those of other clients.
	isKeycloak := strings.Contains(i.URL, "/realms/")
	if i.Client.Scopes != nil || isKeycloak {
		return all
	}

	for _, claim := range i.claimsInRules() {
		if slices.Contains(offered, claim) && !slices.Contains(all, claim) {
			all = append(all, claim)
		}
	}
	return all
}
