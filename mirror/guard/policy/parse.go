package policy

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/textfile"
	"modmirror/mirror/guard/advisory"
)

// maxFeeds limits the number of advisory feeds in a policy, because every node keeps all of them in
// memory.
const maxFeeds = 16

// keysOf lists the YAML keys that each kind of rule accepts.
var keysOf = map[string][]string{
	kindDeny:       {kindDeny, "versions", "except", "reason", "contact"},
	kindAllow:      {kindAllow, "versions", "except", "reason", "contact"},
	kindHold:       {kindHold, "for", "versions", "except", "fixes", "reason", "contact"},
	kindAdvisories: {kindAdvisories, "refuse", "except", "reason", "contact"},
	kindWaiver:     {kindWaiver, "versions", "rule", "owner", "reason", "until", "except"},
}

// Parse parses a rule file that an operator has written. An error names the line of the first mistake.
func Parse(data []byte) (*Policy, error) { return parse(data, false) }

// ParseStored parses a [Policy.Text] that was produced by [Parse], possibly in another release.
func ParseStored(text string) (*Policy, error) { return parse([]byte(text), true) }

func parse(data []byte, stored bool) (*Policy, error) {
	text, err := textfile.Decode(data)
	if len(data) > artifact.MaxPolicyText || len(text) > artifact.MaxPolicyText {
		return nil, fmt.Errorf("the file is larger than %d KiB; put long lists of versions into an advisory feed",
			artifact.MaxPolicyText>>10)
	}
	if err != nil {
		return nil, fmt.Errorf("line %w", err)
	}

	doc, err := document(text)
	if err != nil {
		return nil, err
	}

	p := parser{Policy: &Policy{Text: text, byPath: index{}, byVersion: index{}}, values: values{stored: stored}}
	p.file(doc.Content[0])
	if p.err == nil && p.rewritten {
		p.err = p.encode(doc)
	}
	if p.err != nil {
		return nil, p.err
	}

	p.Doubts = p.doubts
	return p.Policy, nil
}

// document parses text, which must contain exactly one non-empty YAML document.
func document(text string) (root *yaml.Node, err error) {
	dec := yaml.NewDecoder(strings.NewReader(text))
	for {
		var doc yaml.Node
		switch err := dec.Decode(&doc); {
		case err == io.EOF && root == nil: // an accidentally emptied file must not disable all rules
			return nil, errors.New(`line 1: the file is empty; to have no rules, write "rules: []"`)
		case err == io.EOF:
			return root, nil
		case err != nil:
			return nil, errors.New(textfile.ExplainYAML(err, text))
		case doc.Content[0].Tag == "!!null":
		case root != nil:
			return nil, fmt.Errorf("line %d: a second YAML document begins; a policy is one document", doc.Line)
		default:
			root = &doc
		}
	}
}

// parser builds a Policy and records the first error.
type parser struct {
	*Policy
	values
	// needsFeed points to a "fixes: exempt" setting, if there is one. The parser reports an error
	// there if the policy has no advisories rule.
	needsFeed *yaml.Node
}

func (p *parser) file(root *yaml.Node) {
	top := p.mapping(root, []string{"rules", "waivers", kindDefault, "contact"})
	p.require(root, top, "rules")
	p.contact = p.text(top["contact"], maxContact)

	if p.oneOf(top[kindDefault], kindAllow, kindDeny) == kindDeny {
		p.unlisted = &rule{kind: kindDefault, key: kindDefault}
		p.rules = append(p.rules, p.unlisted)
	}
	for _, n := range p.list(top["rules"]) {
		p.rules = append(p.rules, p.rule(n, p.kindOf(n)))
	}
	for _, n := range p.list(top["waivers"]) {
		p.waivers = append(p.waivers, p.rule(n, kindWaiver))
	}

	if p.needsFeed != nil && len(p.Feeds()) == 0 {
		p.fail(p.needsFeed, `only a feed can name fixes; add an advisories rule, if need be with "refuse: none"`)
	}
	if len(p.rules) > artifact.MaxPolicyRules || len(p.Feeds()) > maxFeeds {
		p.fail(root, "a policy has at most %d rules and %d feeds", artifact.MaxPolicyRules, maxFeeds)
	}
}

func (p *parser) kindOf(n *yaml.Node) string {
	for i := 0; i < len(n.Content); i += 2 {
		if kind := n.Content[i].Value; keysOf[kind] != nil && kind != kindWaiver {
			return kind
		}
	}
	p.fail(n, "a rule needs one of the keys deny, allow, hold and advisories")
	return ""
}

// waivable matches what a waiver's "rule" key may refer to: a kind of rule or an advisory ID.
var waivable = regexp.MustCompile(`^(?i:|deny|hold|advisories|default|\w+-\S+)$`)

func (p *parser) rule(n *yaml.Node, kind string) *rule {
	f := p.mapping(n, keysOf[kind])
	r := &rule{
		kind:     kind,
		line:     n.Line,
		except:   index{},
		reason:   p.text(f["reason"], maxReason),
		contact:  p.text(f["contact"], maxContact),
		versions: p.ranges(f["versions"]),
	}
	patterns, except := []names.Pattern{everything}, p.patterns(f["except"])
	if kind != kindAdvisories {
		patterns = p.patterns(f[kind])
	}

	p.fieldsOfKind(n, f, r)
	if strings.Contains(r.versions.String(), "v0.0.1-go1") {
		p.fail(f["versions"], "write the version of a toolchain like v1.26.3, which covers all platforms")
	}

	for _, pattern := range patterns {
		p.byPath.add(pattern, r)
		if !r.versions.IsAll() && kind != kindHold && r.opens != kindHold {
			p.byVersion.add(pattern, r)
		}
	}
	for _, pattern := range except {
		r.except.add(pattern, r)
	}

	p.review(n, r, patterns, except)
	r.key = ruleKey(r, patterns, except)
	return r
}

// fieldsOfKind parses the fields that are specific to the rule's kind. The map f holds the fields
// of the YAML mapping n.
func (p *parser) fieldsOfKind(n *yaml.Node, f map[string]*yaml.Node, r *rule) {
	switch kind := r.kind; kind {
	case kindAllow:
		if p.unlisted == nil {
			p.fail(n, `an allow rule needs "default: deny" at the top of the file; to open another rule, use except or a waiver`)
		}

	case kindHold:
		p.require(n, f, "for")
		r.wait = p.wait(f["for"])
		r.exemptsFixes = p.oneOf(f["fixes"], "hold", "exempt") == "exempt"
		if f["fixes"] != nil {
			p.newForm = "fixes"
		}
		if r.exemptsFixes {
			p.needsFeed = f["fixes"]
		}

	case kindAdvisories:
		r.source = parsed(&p.values, f[kind], func(s string) (string, error) { return s, advisory.CheckSource(s) })
		r.refuse = p.oneOf(f["refuse"], "all", refuseFixable, "malicious", "none")
		if r.refuse == refuseFixable {
			p.newForm, p.fixable = "refuse: "+refuseFixable, true
		}

	case kindWaiver:
		p.require(n, f, kindWaiver, "owner", "reason", "until")
		p.text(f["owner"], maxContact)
		if f["except"] != nil {
			p.waiverForm = "except in a waiver"
		}
		r.until = parsed(&p.values, f["until"], ParseEnd)

		r.opens = p.text(f["rule"], maxContact)
		if exactForm.MatchString(r.opens) {
			p.waiverForm = "a waiver for one rule"
		} else if !waivable.MatchString(r.opens) {
			p.fail(f["rule"], "%q is not deny, hold, advisories, default, upstream-block or the id of an advisory", r.opens)
		}
	}

}

// ruleKey hashes the fields that determine what a rule refuses; see [Policy.Keys].
func ruleKey(r *rule, patterns, except []names.Pattern) string {
	meaning := fmt.Appendln(nil, r.kind, sorted(patterns), sorted(except), r.versions, r.wait, r.source, r.refuse)
	if r.exemptsFixes {
		meaning = append(meaning, "fixes"...)
	}
	sum := sha256.Sum256(meaning)
	return string(sum[:8])
}

var everything, _ = names.Compile("*")

func sorted(patterns []names.Pattern) (texts []string) {
	for _, p := range patterns {
		texts = append(texts, p.String())
	}
	slices.Sort(texts)
	return texts
}

// ParseEnd parses the expiry of a waiver: either a timestamp, or a date, which means the end of
// that day in UTC.
func ParseEnd(text string) (time.Time, error) {
	if t, err := time.Parse(time.DateOnly, text); err == nil {
		return t.Add(day), nil
	}

	t, err := time.Parse(time.RFC3339, strings.Replace(text, " ", "T", 1))
	if err != nil {
		return t, fmt.Errorf("%.40q is not a date such as 2030-01-31, or a time such as 2030-01-31T18:00:00Z", text)
	}
	return t, nil
}
