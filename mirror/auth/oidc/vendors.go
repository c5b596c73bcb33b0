package oidc

import (
	"fmt"
	"net/url"
	"slices"
	"strings"
)

const google = "https://accounts.google.com"

// CanonicalIssuer normalizes an issuer's URL. Google sometimes omits "https://" from the issuer in
// its tokens.
func CanonicalIssuer(name string) string {
	if "https://"+name == google {
		return google
	}
	return name
}

const tenantAdvice = "write the ID of your tenant, as in https://login.microsoftonline.com/TENANT_ID/v2.0"

// Warnings describes issuer settings that are valid but probably do not do what the operator
// intended.
func (i *Issuer) Warnings() (warnings []string) {
	if isAnyTenant(i.URL) {
		warnings = append(warnings, fmt.Sprintf("no token has the issuer %s; %s", i.URL, tenantAdvice))
	}

	for n, rule := range i.Rules {
		if i.URL != google || rule.Claims["hd"] != nil || rule.Claims["sub"] != nil {
			continue
		}

		if at := slices.IndexFunc(rule.Claims["email"], isCompanyAddress); at >= 0 {
			address := rule.Claims["email"][at]
			_, domain, _ := strings.Cut(address, "@")
			warnings = append(warnings, fmt.Sprintf("rule %d of %s also admits a private Google account with the address %s, "+
				"even after its owner has left; add `hd: %s` to its claims", n+1, i.URL, address, domain))
		}
	}
	return warnings
}

// isAnyTenant reports whether a URL is one of Microsoft Entra's multi-tenant endpoints.
func isAnyTenant(issuer string) bool {
	u, err := url.Parse(strings.ToLower(issuer))
	if err != nil || !strings.HasPrefix(u.Host, "login.microsoftonline.") {
		return false
	}

	tenant, _, _ := strings.Cut(strings.TrimPrefix(u.Path, "/"), "/")
	return slices.Contains([]string{"common", "organizations", "consumers", "{tenantid}"}, tenant)
}

// isCompanyAddress reports whether an email address is outside Google's own domains, such as
// gmail.com.
func isCompanyAddress(address string) bool {
	googleDomains := []string{"@gmail.com", "@googlemail.com", ".gserviceaccount.com"}
	return !slices.ContainsFunc(googleDomains, func(domain string) bool {
		return strings.HasSuffix(strings.ToLower(address), domain)
	})
}

// isPrivateAccount reports whether the claims describe a personal Google account that uses a
// company email address but is not part of the company's Google Workspace.
func (i *issuer) isPrivateAccount(claims map[string]any) bool {
	return i.URL == google && claims["hd"] == nil && isCompanyAddress(textOf(claims["email"]))
}

const overageAdvice = "the provider left out the groups because there are too many; " +
	"the operator can use app roles, or only the groups that are assigned to the application"

// hasOverage reports whether a rule needs the "groups" claim and Microsoft Entra has omitted it.
// When a person is in too many groups (an "overage"), Entra sends a reference or a flag instead.
func (i *issuer) hasOverage(claims map[string]any) bool {
	replaced := lookUp(claims, "_claim_names.groups") != nil || textOf(claims["hasgroups"]) == "true"
	return replaced && claims["groups"] == nil && slices.Contains(i.claimsInRules(), "groups")
}
