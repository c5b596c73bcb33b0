package oidc

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth"
)

// commonClaims are kept with a person's tokens although no rule uses them. An operator can then add
// one of them to a rule, and the people who match it keep their rights.
var commonClaims = []string{"sub", "email", "hd", "tid", "groups", "roles", "realm_access.roles"}

// maxKeptClaims is a size in bytes. If the claims are larger, a token keeps only the list values
// that decide about its current rights.
const maxKeptClaims = 16 << 10

// claimsToKeep returns the value of [auth.Reader.Claims] for a person with the rights read.
func (i *issuer) claimsToKeep(claims map[string]any, read []string) string {
	kept := map[string]any{"iss": i.URL}
	for _, name := range slices.Concat(i.claimsInRules(), commonClaims, []string{"email_verified"}) {
		if value := lookUp(claims, name); value != nil && name != "iss" {
			kept[name] = value
		}
	}

	text, _ := json.Marshal(kept) // the values come from JSON
	if len(text) <= maxKeptClaims {
		return string(text)
	}

	for name, value := range kept {
		if values, isList := value.([]any); isList {
			kept[name] = i.decisiveValues(name, values, strings.Join(read, ","))
		}
	}
	text, _ = json.Marshal(kept)
	return string(text)
}

// decisiveValues shortens the values of the claim name. It keeps those that occur in rights, and
// one matching value for each rule.
func (i *issuer) decisiveValues(name string, values []any, rights string) []any {
	decisive := slices.DeleteFunc(slices.Clone(values), func(v any) bool {
		text := strings.TrimPrefix(textOf(v), "/")
		return text == "" || !strings.Contains(rights, text)
	})

	for _, rule := range i.Rules {
		matches := func(v any) bool { return matchesAny(name, rule.Claims[name], v) }
		if at := slices.IndexFunc(values, matches); at >= 0 {
			decisive = append(decisive, values[at])
		}
	}
	return decisive
}

// Limit applies the current rules to the claims of a person's earlier sign-in, and removes the
// rights that the rules no longer give. It never adds a right, because the provider may have
// withdrawn a claim since. It returns an error if no rule admits the person.
//
// A token from below feature level 12 has no claims. It loses the rights that no rule can give.
func (v *Verifier) Limit(r auth.Reader) (auth.Reader, error) {
	if r.Claims == "" && len(v.providers) == 0 {
		return r, nil
	}

	if len(v.providers) == 0 {
		return auth.Reader{}, errors.New("this node has no sign-in provider, so the tokens of people are not valid here; " +
			"its operator can add the setting oidc")
	}

	for _, p := range v.providers {
		if now, admitted := p.issuer.rightsOfKept(r.Claims); admitted {
			r.Read = commonRights(r.Read, now.Read)
			r.Admin = r.Admin && now.Admin
			return r, nil
		}
	}
	return auth.Reader{}, fmt.Errorf("the sign-in rules have changed, and none matches the last sign-in of %s",
		r.Person)
}

// rightsOfKept is [rightsOf] for the result of claimsToKeep.
func (i *issuer) rightsOfKept(kept string) (r auth.Reader, admitted bool) {
	if kept == "" {
		return widestRights(i.Rules), true
	}

	var claims map[string]any
	if json.Unmarshal([]byte(kept), &claims) != nil || claims["iss"] != i.URL {
		return r, false
	}
	return rightsOf(i.Rules, claims)
}

// widestRights returns rights that include those of every person.
func widestRights(rules []Rule) (r auth.Reader) {
	for _, rule := range rules {
		r.Admin = r.Admin || rule.Admin

		for _, pattern := range rule.Read {
			if start, _, hasClaim := strings.Cut(pattern, "{"); hasClaim {
				pattern = start + "*"
			}
			r.Read = append(r.Read, pattern)
		}
	}
	return r
}

// commonRights returns patterns for the paths that both lists match.
func commonRights(had, allowed []string) (common []string) {
	limits := make([]names.Pattern, 0, len(allowed))
	isAllowed := map[string]bool{}
	for _, text := range allowed {
		isAllowed[text] = true
		if limit, err := names.Compile(text); err == nil {
			limits = append(limits, limit)
		}
	}

	for _, text := range had {
		if isAllowed[text] {
			common = append(common, text)
		} else if right, err := names.Compile(text); err == nil {
			common = append(common, partsWithin(right, limits)...)
		}
	}
	return withoutCovered(common)
}

// partsWithin returns patterns for the paths that match both right and one of the limits.
func partsWithin(right names.Pattern, limits []names.Pattern) (parts []string) {
	for _, limit := range limits {
		switch part, overlaps := right.Intersect(limit); {
		case overlaps && part.Same(right):
			return []string{right.String()}
		case overlaps:
			parts = append(parts, part.String())
		}
	}
	return parts
}
