package oidc

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"modmirror/mirror/auth"
)

// Rule grants rights to any token whose claims satisfy all of the rule's conditions.
type Rule struct {
	// Claims holds the conditions, as patterns keyed by claim name. Each claim must match one of
	// its patterns, in which * and ? match anything but a slash ([path.Match]).
	//
	//   - If a claim is a list, one element must match.
	//   - Dots name a nested claim, such as realm_access.roles.
	//   - The email claim is ignored unless the issuer has verified the address.
	//   - A pattern for sub that ends with * also covers all later fields of the subject:
	//     "repo:acme/*" matches "repo:acme/shop:ref:refs/heads/main".
	//
	// If people outside the company can also get tokens from the issuer, the patterns of at least
	// one claim must name an owner, such as a GitHub organization, in full. "acme/*" does, but
	// "acme*" and "*/tools" would let in strangers.
	Claims map[string][]string

	// Read lists the private modules that the rule grants access to, as GOPRIVATE patterns. After
	// the host, a pattern may contain {name}, which stands for each value of that claim; see
	// [expand].
	Read  []string
	Admin bool `json:",omitempty"`
	// Publish lists the modules that the rule allows to upload, in the form of Read.
	Publish []string `json:",omitempty"`
}

// Patterns returns the module patterns of all permissions that the rule grants.
func (r *Rule) Patterns() []string { return slices.Concat(r.Read, r.Publish) }

// check validates the rule. If needsOwner is true, people outside the company may also get tokens
// from the issuer, so the rule must be restricted to specific owners, such as a GitHub organization
// (see namesOwner).
func (r *Rule) check(needsOwner bool) error {
	switch {
	case len(r.Patterns()) == 0 && !r.Admin:
		return errors.New("a rule must say which modules it gives access to: add patterns of private modules")
	case r.Admin && len(r.Claims) == 0:
		return errors.New("a rule would make every account an admin: add claims, such as a group")
	case len(r.Publish) > 0 && len(r.Claims) == 0:
		return errors.New("a rule would let every account publish: add claims, such as a repository or a group")
	}

	for _, pattern := range r.Patterns() {
		if host, _, _ := strings.Cut(pattern, "/"); strings.Contains(host, "{") {
			return fmt.Errorf("%s: a claim can only follow the host, as in gitlab.example.com/{groups}", pattern)
		}
	}

	safe := !needsOwner
	for name, patterns := range r.Claims {
		if len(patterns) == 0 {
			return fmt.Errorf("the claim %s has no pattern", name)
		}
		for _, p := range patterns {
			if _, err := path.Match(p, ""); err != nil || p == "" {
				return fmt.Errorf("the claim %s: %q is not a pattern", name, p)
			}
		}

		admitsStrangers := slices.ContainsFunc(patterns, func(p string) bool { return !namesOwner(name, p) })
		safe = safe || !admitsStrangers
	}

	if !safe {
		return errNoOwner
	}
	return nil
}

func (r *Rule) matches(claims map[string]any) bool {
	for name, patterns := range r.Claims {
		if !slices.ContainsFunc(valuesOf(claims, name), func(v any) bool { return matchesAny(name, patterns, v) }) {
			return false
		}
	}
	return true
}

// rightsOf returns the rights of all rules that match the claims, and whether any rule matched.
func rightsOf(rules []Rule, claims map[string]any) (r auth.Reader, matched bool) {
	for _, rule := range rules {
		if !rule.matches(claims) {
			continue
		}

		matched = true
		r.Admin = r.Admin || rule.Admin
		for _, pattern := range rule.Read {
			r.Read = append(r.Read, expand(pattern, claims)...)
		}
		for _, pattern := range rule.Publish {
			r.Publish = append(r.Publish, expand(pattern, claims)...)
		}
	}

	r.Read = withoutCovered(r.Read)
	r.Publish = withoutCovered(r.Publish)
	return r, matched
}

// valuesOf returns the named claim as a list, wrapping a single value if necessary.
func valuesOf(claims map[string]any, name string) []any {
	if name == "email" && !hasVerifiedEmail(claims) {
		return nil
	}
	value := lookUp(claims, name)
	if values, isList := value.([]any); isList {
		return values
	}
	return []any{value}
}

func hasVerifiedEmail(claims map[string]any) bool {
	return strings.EqualFold(textOf(claims["email_verified"]), "true")
}

// lookUp returns the named claim, or nil. A dot in the name may separate nested keys or be part of
// a key: "kubernetes.io.namespace" means the key "namespace" inside "kubernetes.io". The longest
// matching key wins.
func lookUp(claims map[string]any, name string) any {
	if v, ok := claims[name]; ok {
		return v
	}

	for i := strings.LastIndexByte(name, '.'); i > 0; i = strings.LastIndexByte(name[:i], '.') {
		if inner, ok := claims[name[:i]].(map[string]any); ok {
			if v := lookUp(inner, name[i+1:]); v != nil {
				return v
			}
		}
	}
	return nil
}

// textOf returns a string, boolean or number as text, and "" for other values.
func textOf(value any) string {
	switch v := value.(type) {
	case string:
		return v
	case bool:
		return strconv.FormatBool(v)
	case float64:
		return strconv.FormatFloat(v, 'f', -1, 64)
	}
	return ""
}

// matchesAny reports whether one value of a claim matches one of the patterns.
func matchesAny(claim string, patterns []string, value any) bool {
	text := textOf(value)
	if text == "" && value != "" { // the value is missing, a list or an object
		return false
	}
	return slices.ContainsFunc(patterns, func(p string) bool {
		return matchesGlob(p, text) || claim == "sub" && coversSubject(p, text)
	})
}

func matchesGlob(pattern, text string) bool {
	ok, err := path.Match(pattern, text)
	return ok && err == nil
}

// coversSubject reports whether a pattern that ends with * matches the first fields of a subject.
// Colons separate the fields. The * matches a slash only if it is a whole field, so that
// "refs/heads/release-*" does not cover the branch release-1/x, which may be unprotected.
func coversSubject(pattern, subject string) bool {
	if !strings.HasSuffix(pattern, "*") {
		return false
	}

	pattern = strings.TrimSuffix(pattern, ":*")
	for i := range len(subject) {
		if subject[i] == ':' && matchesGlob(pattern, subject[:i]) {
			return true
		}
	}
	return false
}

// subjectWithIDs matches the subjects that GitHub issues for newer repositories, such as
// "repo:acme@123/...". Patterns without the numeric IDs deliberately fail to match these subjects.
// The IDs keep out a stranger who registers an abandoned name.
var subjectWithIDs = regexp.MustCompile(`^repo:[\w-]+@\d+/`)

// noRuleError returns the error for a valid token that no rule matches.
func noRuleError(subject string) error {
	const text = "no rule of this mirror matches the claims of the JWT"
	if owner := subjectWithIDs.FindString(subject); owner != "" {
		return fmt.Errorf("%s; its subject has IDs, so a pattern for sub must begin with %.100s", text, owner)
	}
	return errors.New(text)
}
