package centre

import (
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/remote/edge"
)

// issuersFor returns the OIDC issuers to share with an edge whose token has the given read
// patterns. It omits rules that grant nothing at that edge, because their claims may name a private
// repository. If even public modules require a login, all rules are kept.
func issuersFor(all []oidc.Delegation, read []string, requireLogin bool) (issuers edge.Issuers) {
	for _, d := range all {
		var rules []oidc.Rule
		for _, r := range d.Rules {
			rights := slices.DeleteFunc(slices.Clone(r.Read), func(p string) bool { return !mayOverlap(p, read) })
			if len(rights) > 0 || requireLogin {
				rules = append(rules, oidc.Rule{Claims: r.Claims, Read: rights})
			}
		}

		issuers.Partial = issuers.Partial || len(rules) < len(d.Rules)
		if len(rules) > 0 {
			d.Rules = rules
			issuers.List = append(issuers.List, d)
		}
	}

	if len(issuers.List) > 0 {
		issuers.Digest = edge.DigestOf(issuers)
	}
	return issuers
}

// mayOverlap reports whether some module could match both an OIDC rule's pattern and one of the
// patterns that an edge's token may read.
func mayOverlap(pattern string, read []string) bool {
	if at := oidc.ClaimInPattern.FindStringIndex(pattern); at != nil {
		// A placeholder for a JWT claim, such as {groups}, can expand to several path elements, so
		// treat the whole rest as a wildcard.
		pattern = pattern[:at[0]] + "*"
	}

	rulePattern := names.StoredPattern(pattern)
	return slices.ContainsFunc(strings.Split(strings.Join(read, ","), ","), func(text string) bool {
		p, err := names.Compile(text)
		return err == nil && p.MayOverlap(rulePattern)
	})
}
