package config

import (
	"errors"
	"fmt"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/auth/oidc"
)

// Issuers is the value of the setting "oidc". Only the configuration file can set it.
type Issuers []oidc.Issuer

// Set implements [pflag.Value].
func (o *Issuers) Set(string) error {
	return errors.New("issuers have rules: write them in the configuration file")
}

// Type implements [pflag.Value].
func (o *Issuers) Type() string { return "issuers" }

// String returns the URLs of the issuers.
func (o *Issuers) String() string {
	var urls []string
	for _, i := range *o {
		if i.Client.ID != "" {
			i.URL += " (sign-in with client " + i.Client.ID + ")"
		}
		urls = append(urls, i.URL)
	}
	return strings.Join(urls, ",")
}

// SetNode implements [nodeValue].
func (o *Issuers) SetNode(list *yaml.Node) error {
	*o = nil
	return eachOf("oidc", list, func(n *yaml.Node) error {
		var i oidc.Issuer
		keys := fields{
			"issuer": textTo(&i.URL), "audience": textTo(&i.Audience), "own": boolTo(&i.Own),
			"client-id": textTo(&i.Client.ID), "client-secret-file": pathTo(&i.Client.SecretFile),
			"person-claim": textTo(&i.Client.PersonClaim),
			"scopes": func(scopes *yaml.Node) error {
				texts, err := textsOf(scopes)
				i.Client.Scopes = strings.Fields(strings.ReplaceAll(strings.Join(texts, " "), ",", " "))
				return err
			},
			"rules": func(rules *yaml.Node) error {
				return eachOf("oidc: rules", rules, func(n *yaml.Node) error {
					r, err := readRule(n)
					i.Rules = append(i.Rules, r)
					return err
				})
			},
		}
		if err := keys.read("oidc", n); err != nil {
			return err
		}

		i.URL = oidc.CanonicalIssuer(i.URL)
		*o = append(*o, i)
		if err := oidc.Check(*o); err != nil {
			return errorAt(n, "oidc: %v", err)
		}
		return nil
	})
}

// readRule reads a rule, such as {claims: {repository_owner: acme}, read: [github.com/acme]}.
func readRule(n *yaml.Node) (r oidc.Rule, err error) {
	r.Claims = map[string][]string{}
	return r, fields{
		"claims": func(claims *yaml.Node) error { return readClaims(claims, "", r.Claims) },
		"admin":  boolTo(&r.Admin),
		"read": func(patterns *yaml.Node) (err error) {
			if r.Read, err = textsOf(patterns); err != nil {
				return err
			}
			for i, p := range r.Read {
				if r.Read[i], err = readRight(p); err != nil {
					return errorAt(patterns, "oidc: read: %v", err)
				}
			}
			return nil
		},
	}.read("oidc: rules", n)
}

// readRight parses a module pattern from a rule's "read" list. The pattern may contain placeholders
// for claims, which are temporarily replaced by plain words so that it can be validated.
func readRight(text string) (string, error) {
	var restore []string
	plain := oidc.ClaimInPattern.ReplaceAllStringFunc(text, func(claim string) string {
		word := fmt.Sprintf("claim-%d-value", len(restore)/2)
		restore = append(restore, word, claim)
		return word
	})

	pattern, _, err := readPattern(plain, true)
	withClaims := strings.NewReplacer(restore...).Replace
	if err != nil {
		return "", errors.New(withClaims(err.Error()))
	}
	return withClaims(pattern), nil
}

// readClaims adds each claim's patterns to the given map. It flattens nested claims: {realm_access:
// {roles: dev}} means {realm_access.roles: dev}.
func readClaims(claims *yaml.Node, prefix string, into map[string][]string) (err error) {
	if claims.Kind != yaml.MappingNode {
		return errors.New("expected `claim: pattern`")
	}

	for i := 0; i < len(claims.Content) && err == nil; i += 2 {
		key, value := claims.Content[i], claims.Content[i+1]
		name := prefix + key.Value
		switch _, twice := into[name]; {
		case twice:
			err = errorAt(key, "oidc: the claim %s appears twice: write a list of its patterns", name)
		case value.Kind != yaml.MappingNode:
			into[name], err = textsOf(value)
		case len(value.Content) == 0 || value.Content[1].Tag == nullTag:
			// YAML parses an unquoted value such as {1234} as a mapping whose key has no value.
			err = errorAt(key, "oidc: the claim %s has no pattern: put a value with braces in quotes", name)
		default:
			err = readClaims(value, name+".", into)
		}
	}
	return err
}

func eachOf(what string, list *yaml.Node, f func(*yaml.Node) error) error {
	if list.Kind != yaml.SequenceNode {
		return errorAt(list, "%s: expected a list: begin each entry with a dash", what)
	}
	for _, n := range list.Content {
		if err := f(n); err != nil {
			return err
		}
	}
	return nil
}

func textsOf(n *yaml.Node) (texts []string, err error) {
	if n.Kind != yaml.SequenceNode {
		n = &yaml.Node{Kind: yaml.SequenceNode, Content: []*yaml.Node{n}}
	}

	for _, e := range n.Content {
		var text string
		if err := textTo(&text)(e); err != nil {
			return nil, errorAt(e, "oidc: %v", err)
		}
		texts = append(texts, text)
	}
	return texts, nil
}

// CompareIssuers orders issuers by URL and audience.
func CompareIssuers(a, b oidc.Issuer) int {
	return strings.Compare(a.URL+" "+a.Audience, b.URL+" "+b.Audience)
}
