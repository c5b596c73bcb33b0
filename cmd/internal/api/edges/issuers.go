package edges

import (
	"slices"
	"strings"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/oidc"
	"modmirror/mirror/remote/edge"
)

// issuersFor returns the issuers as an edge with the patterns read may know them. A rule that gives
// no right at that edge is left out, because its claims may name a private repository. It stays if
// public modules need a login too.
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

// mayOverlap reports whether the pattern of a rule can match a module that one of read matches.
func mayOverlap(pattern string, read []string) bool {
	if at := oidc.ClaimInPattern.FindStringIndex(pattern); at != nil { // a claim can have several elements
		pattern = pattern[:at[0]] + "*"
	}

	right := names.StoredPattern(pattern)
	return slices.ContainsFunc(strings.Split(strings.Join(read, ","), ","), func(text string) bool {
		p, err := names.Compile(text)
		return err == nil && p.MayOverlap(right)
	})
}
