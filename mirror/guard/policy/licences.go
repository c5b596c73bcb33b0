package policy

import (
	"cmp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/licence"
)

// respell returns the kind of a licence rule for each spelling of it, and other words unchanged.
func respell(word string) string {
	if strings.EqualFold(word, "licences") || strings.EqualFold(word, kindLicences) {
		return kindLicences
	}
	return word
}

// parseLicences returns the sorted identifiers that a licence rule allows.
func (p *parser) parseLicences(list, unknown *yaml.Node) (ids []string) {
	items := []*yaml.Node{list}
	if list == nil || list.Kind == yaml.SequenceNode {
		items = p.list(list)
	}
	if list != nil && len(items) == 0 {
		p.fail(list, "the list of licences is empty; name the allowed ones, as in [MIT, Apache-2.0]")
	}

	for _, item := range items {
		for text := range strings.SplitSeq(p.text(item, maxValue), ",") {
			ids = append(ids, p.licenceID(item, strings.TrimSpace(text)))
		}
	}
	if p.oneOf(unknown, "refuse", "allow") == "allow" {
		ids = append(ids, licence.Unknown, licence.None)
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

func (p *parser) licenceID(n *yaml.Node, text string) string {
	if p.err != nil {
		return ""
	}

	id, err := licence.ParseID(text)
	switch {
	case err != nil && p.stored:
		return text // a later release knows it
	case err != nil:
		p.fail(n, "%v", err)
	case !licence.IsDetected(id):
		p.warn(n, "modmirror does not detect "+id+", so such modules count as unknown")
	}
	return id
}

// HasLicenceRule reports whether the policy has a licence rule. The receiver may be nil.
func (p *Policy) HasLicenceRule() bool { return p != nil && p.hasLicenceRule }

// LicenceRules are the licence rules that apply to a version. The zero value allows all licences.
type LicenceRules struct {
	policy *Policy
	rules  []*rule
}

// IsZero reports whether there is no rule.
func (l LicenceRules) IsZero() bool { return len(l.rules) == 0 }

// Check returns an [artifact.PolicyError] if a rule does not allow found, the licence of mv.
func (l LicenceRules) Check(mv module.Version, found artifact.Licence) error {
	for _, r := range l.rules {
		isListed := func(id string) bool { return slices.Contains(r.licences, id) }
		if !licence.Expression(found.Expression).IsAllowed(isListed) {
			return l.policy.licenceRefusal(mv, r, found)
		}
	}
	return nil
}

func (p *Policy) licenceRefusal(mv module.Version, r *rule, l artifact.Licence) *artifact.PolicyError {
	found := licence.Expression(l.Expression)
	reason := "its licence, " + string(found) + ", is not on the allowlist"
	switch {
	case found == licence.None:
		reason = "it has no licence file"
	case found.IsAllowed(func(id string) bool { return id == licence.Unknown || slices.Contains(r.licences, id) }):
		reason = "the mirror does not recognize the terms in " + cmp.Or(l.UnknownIn, "its licence files")
	case l.UnknownIn != "":
		reason += "; the unknown terms are in " + l.UnknownIn
	}

	e := p.refusal(mv, r, kindLicences+" ("+string(found)+")", reason)
	e.OnlyCode = true
	if r.reason != "" {
		e.Reason = reason + ": " + r.reason
	}
	return e
}
