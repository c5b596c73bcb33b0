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

// A person's token outlives the sign-in that created it, and the operator may tighten the sign-in
// rules in the meantime. So each token stores the relevant OIDC claims (claimsToKeep), and
// [Verifier.Limit] evaluates the current rules against them. For example, if a token was granted
// example.com/shop and the rules now grant only example.com/shop/api, it keeps only the latter.

// commonClaims are stored with a person's tokens even if no rule uses them. If an operator later
// adds one of them to a rule, existing tokens can still match that rule and keep their rights.
var commonClaims = []string{"sub", "email", "hd", "tid", "groups", "roles", "realm_access.roles"}

// maxKeptClaims is the size in bytes above which the claims stored with a token are trimmed. Lists,
// such as groups, are then reduced to the values on which the token's current rights depend.
const maxKeptClaims = 16 << 10

// claimsToKeep returns the JSON to store in [auth.Reader.Claims]. The read argument lists the
// module patterns that the person was granted.
func (i *issuer) claimsToKeep(claims map[string]any, read []string) string {
	kept := map[string]any{"iss": i.URL}
	for _, name := range slices.Concat(i.claimsInRules(), commonClaims, []string{"email_verified"}) {
		if value := lookUp(claims, name); value != nil && name != "iss" {
			kept[name] = value
		}
	}

	text, _ := json.Marshal(kept) // cannot fail: the values were decoded from JSON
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

// decisiveValues reduces the values of the named claim to those that affect access. It keeps the
// values that occur in the granted patterns (rights), and one matching value for each rule.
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
// Tokens issued before feature level 12 have no stored claims. They lose only the rights that the
// current rules could not grant to anyone.
func (v *Verifier) Limit(r auth.Reader) (auth.Reader, error) {
	if r.Claims == "" && len(v.providers) == 0 {
		return r, nil
	}

	if len(v.providers) == 0 {
		return auth.Reader{}, errors.New("this node has no sign-in provider, so personal tokens are not valid here; " +
			"its operator can add the setting oidc")
	}

	for _, p := range v.providers {
		if current, admitted := p.issuer.rightsOfStoredClaims(r.Claims); admitted {
			r.Read = commonRights(r.Read, current.Read)
			r.Publish = commonRights(r.Publish, current.Publish)
			r.Admin = r.Admin && current.Admin
			return r, nil
		}
	}
	return auth.Reader{}, fmt.Errorf("the sign-in rules have changed, and none matches the last sign-in of %s",
		r.Person)
}

// rightsOfStoredClaims is like [rightsOf], but takes the claims as the JSON that claimsToKeep
// produced.
func (i *issuer) rightsOfStoredClaims(claimsJSON string) (r auth.Reader, admitted bool) {
	if claimsJSON == "" {
		return widestRights(i.Rules), true
	}

	var claims map[string]any
	if json.Unmarshal([]byte(claimsJSON), &claims) != nil || claims["iss"] != i.URL {
		return r, false
	}
	return rightsOf(i.Rules, claims)
}

// widestRights returns an upper bound on the rights that the rules can grant to any person.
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
func commonRights(granted, allowed []string) (common []string) {
	limits := make([]names.Pattern, 0, len(allowed))
	isAllowed := map[string]bool{}
	for _, text := range allowed {
		isAllowed[text] = true
		if limit, err := names.Compile(text); err == nil {
			limits = append(limits, limit)
		}
	}

	for _, text := range granted {
		if isAllowed[text] {
			common = append(common, text)
		} else if right, err := names.Compile(text); err == nil {
			common = append(common, partsWithin(right, limits)...)
		}
	}
	return withoutCovered(common)
}

// partsWithin intersects a granted pattern with each of the limits, and returns the resulting
// patterns.
func partsWithin(right names.Pattern, limits []names.Pattern) (parts []string) {
	for _, limit := range limits {
		part, overlaps := right.Intersect(limit)
		if !overlaps {
			continue
		}
		if part.Same(right) {
			return []string{right.String()}
		}
		parts = append(parts, part.String())
	}
	return parts
}
