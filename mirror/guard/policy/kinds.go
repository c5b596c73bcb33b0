package policy

import (
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/guard/advisory"
)

// ruleKind says how the rules of one kind are written, and how they reach other sites.
type ruleKind struct {
	name string   // the YAML key that introduces a rule
	keys []string // the other keys that it accepts

	coversAll     bool // the value of name is not a list of modules, and the rule applies to all
	permits       bool // it lets modules through, so its exceptions refuse, and it needs no waiver
	staysAtCentre bool // [ForSite] leaves it out

	// parse reads the fields that are particular to the kind. It may be nil.
	parse func(p *parser, n *yaml.Node, fields map[string]*yaml.Node, r *rule)
}

// ruleKinds has the kinds that may appear under "rules".
var ruleKinds = []ruleKind{
	{
		name: kindDeny,
		keys: []string{"versions", "except", "reason", "contact"},
	},
	{
		name:    kindAllow,
		keys:    []string{"versions", "except", "reason", "contact"},
		permits: true,
		parse:   (*parser).parseAllow,
	},
	{
		name:          kindHold,
		keys:          []string{"for", "versions", "except", "fixes", "reason", "contact"},
		staysAtCentre: true,
		parse:         (*parser).parseHold,
	},
	{
		name:      kindAdvisories,
		keys:      []string{"refuse", "severity", "unrated", "except", "reason", "contact"},
		coversAll: true,
		parse:     (*parser).parseAdvisories,
	},
	{
		name:      kindLicences,
		keys:      []string{"unknown", "except", "reason", "contact"},
		coversAll: true,
		parse:     (*parser).parseLicenceRule,
	},
}

// waiverKind is the kind of the entries under "waivers".
var waiverKind = ruleKind{
	name:    kindWaiver,
	keys:    []string{"versions", "rule", "owner", "reason", "until", "except"},
	permits: true,
	parse:   (*parser).parseWaiver,
}

// findKind returns the kind of an entry under "rules".
func findKind(n *yaml.Node) (ruleKind, bool) {
	for i := 0; i < len(n.Content); i += 2 {
		for _, kind := range ruleKinds {
			if kind.name == respell(n.Content[i].Value) {
				return kind, true
			}
		}
	}
	return ruleKind{}, false
}

func kindNames(include func(ruleKind) bool) (names []string) {
	for _, kind := range ruleKinds {
		if include(kind) {
			names = append(names, kind.name)
		}
	}
	return names
}

// waivableKinds returns the kinds that a waiver's "rule" key may name.
func waivableKinds() []string {
	return append(kindNames(func(k ruleKind) bool { return !k.permits }), kindDefault)
}

// hyphenatedName matches the ID of an advisory, and "upstream-block".
var hyphenatedName = regexp.MustCompile(`^\w+-\S+$`)

// isWaivable reports whether name is one of the usual values of a waiver's "rule" key.
func isWaivable(name string) bool {
	return name == "" || slices.Contains(waivableKinds(), strings.ToLower(name)) || hyphenatedName.MatchString(name)
}

func (p *parser) parseAllow(n *yaml.Node, _ map[string]*yaml.Node, _ *rule) {
	if p.defaultDeny == nil {
		p.fail(n, `an allow rule needs "default: deny", which refuses all other modules; `+
			"for an exception to another rule, see docs/policy.md#waivers")
	}
}

func (p *parser) parseHold(n *yaml.Node, fields map[string]*yaml.Node, r *rule) {
	p.require(n, fields, "for")
	r.minAge = p.duration(fields["for"])
	r.exemptsFixes = p.oneOf(fields["fixes"], "hold", "exempt") == "exempt"
	if r.exemptsFixes {
		p.needsFeed = fields["fixes"]
	}
}

func (p *parser) parseAdvisories(_ *yaml.Node, fields map[string]*yaml.Node, r *rule) {
	r.source = parseScalar(&p.nodeDecoder, fields[kindAdvisories], func(s string) (string, error) {
		return s, advisory.CheckSource(s)
	})
	r.refuse = p.oneOf(fields["refuse"], "all", refuseFixable, "malicious", "none")
	if r.refuse == refuseFixable {
		p.fixable = true
	}
	p.parseSeverity(fields["severity"], fields["unrated"], r)
}

func (p *parser) parseLicenceRule(_ *yaml.Node, fields map[string]*yaml.Node, r *rule) {
	r.licences = p.parseLicences(fields[kindLicences], fields["unknown"])
	p.needsProtocol3 = true
	p.hasLicenceRule = true
}

func (p *parser) parseWaiver(n *yaml.Node, fields map[string]*yaml.Node, r *rule) {
	p.require(n, fields, kindWaiver, "owner", "reason", "until")
	r.owner = p.text(fields["owner"], maxContact)
	r.until = parseScalar(&p.nodeDecoder, fields["until"], ParseEnd)

	r.waivedRule = respell(p.text(fields["rule"], maxContact))
	if r.waivedRule == kindLicences {
		p.needsProtocol3 = true
	}
	if !exactKeySyntax.MatchString(r.waivedRule) && !isWaivable(r.waivedRule) {
		p.fail(fields["rule"], "%q is not %s, upstream-block or the id of an advisory",
			r.waivedRule, strings.Join(waivableKinds(), ", "))
	}
}
