package policy

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
)

// A file that replaces a policy can lift a restriction in two ways: it lacks a rule that refuses, or
// it brings back an allow rule or a waiver that was withdrawn.

// Edit is a change to a policy file that keeps a restriction.
type Edit struct {
	Add    string // a line to add, or ""
	Delete string // a pattern to delete, or ""
	Line   int    // the line of the entry that has this pattern
}

func (e Edit) String() string {
	if e.Add != "" {
		return "add: " + e.Add
	}
	// An admin may only have narrowed the entry, as with an exception or an earlier end.
	return fmt.Sprintf("delete %s from the entry in line %d, or copy its entry from modmirror policy show",
		e.Delete, e.Line)
}

// LostRules returns the edits that next needs to keep the refusing rules that p has gained since
// base. A stricter or broader rule keeps one too. If base is nil, all rules of p count.
func (p *Policy) LostRules(base, next *Policy) (edits []Edit) {
	if base == nil {
		base = &Policy{}
	}
	if p.defaultDeny != nil && base.defaultDeny == nil && next.defaultDeny == nil {
		edits = append(edits, Edit{Add: "default: deny"})
	}

	isOld := map[meaning]bool{}
	for _, e := range base.byPath.entries() {
		isOld[e.meaning()] = true
	}

	lost := map[*rule][]string{}
	for _, e := range p.byPath.entries() {
		if !e.permits() && !isOld[e.meaning()] && !next.hasRuleFor(e) {
			lost[e.rule] = append(lost[e.rule], e.subject())
		}
	}
	if len(lost) == 0 {
		return edits
	}

	written := p.ruleNodes()
	for _, r := range p.rules {
		if subjects := lost[r]; subjects != nil {
			edits = append(edits, Edit{Add: r.asLine(written[r], subjects)})
		}
	}
	return edits
}

// Permits is a set of allow rules and waivers.
type Permits struct{ entries []ruleEntry }

// IsEmpty reports whether the set has no entry.
func (s Permits) IsEmpty() bool { return len(s.entries) == 0 }

// PermitsBeyond returns the allow rules and unexpired waivers of p that permit more than other does.
func (p *Policy) PermitsBeyond(other *Policy, now time.Time) (s Permits) {
	for _, e := range p.byPath.entries() {
		isAllow := e.kind == kindAllow && other.defaultDeny != nil
		isWaiver := e.kind == kindWaiver && now.Before(e.until)
		if (isAllow || isWaiver) && !other.hasRuleFor(e) {
			s.entries = append(s.entries, e)
		}
	}
	return s
}

// Restoring returns the edits that delete the entries of s that would bring back all or part of a
// withdrawn entry.
func (s Permits) Restoring(withdrawn Permits) (edits []Edit) {
	for _, e := range s.entries {
		overlaps := func(w ruleEntry) bool { return e.spans(w) || w.spans(e) }
		if slices.ContainsFunc(withdrawn.entries, overlaps) {
			edits = append(edits, Edit{Delete: e.pattern, Line: e.line})
		}
	}
	return edits
}

func (r *rule) permits() bool { return r.kind == kindAllow || r.kind == kindWaiver }

// hasRuleFor reports whether one entry of p has at least the effect of e.
func (p *Policy) hasRuleFor(e ruleEntry) bool {
	// The text of a pattern finds the patterns that contain it, as a module path would.
	candidates := slices.Concat(p.byPath.find(nil, names.Fold(e.pattern)), p.byPath[e.compiled().Prefix()])
	return slices.ContainsFunc(candidates, func(c ruleEntry) bool { return c.spans(e) && c.isAsStrongAs(e.rule) })
}

// spans reports whether e is of the kind of other, and applies to all of its modules and versions.
func (e ruleEntry) spans(other ruleEntry) bool {
	if e.kind != other.kind || e.source != other.source || !contains(e, other) {
		return false
	}

	if e.kind == kindWaiver {
		waivesItsRule := other.waivedRule != "" && e.waivesKey(other.waivedRule)
		if e.waivedRule != other.waivedRule && !waivesItsRule {
			return false
		}
	}

	for _, exception := range e.except.entries() {
		isShared := slices.ContainsFunc(other.except.entries(), func(o ruleEntry) bool { return contains(o, exception) })
		if !isShared && exception.compiled().MayOverlap(other.compiled()) {
			return false
		}
	}
	return spansVersions(e.versions, other.versions)
}

// contains reports whether the pattern of outer matches every path that the pattern of inner does.
func contains(outer, inner ruleEntry) bool {
	both, ok := inner.compiled().Intersect(outer.compiled())
	return ok && both.Same(inner.compiled())
}

func (e ruleEntry) compiled() names.Pattern { return names.StoredPattern(e.pattern) }

// spansVersions reports whether outer contains inner. It returns false for intervals that differ.
func spansVersions(outer, inner names.Range) bool {
	if outer.IsAll() || outer.String() == inner.String() {
		return true
	}

	exact := inner.Exact()
	isOnlyExact := len(exact) == strings.Count(inner.String(), "||")+1
	return isOnlyExact && !slices.ContainsFunc(exact, func(version string) bool { return !outer.Contains(version) })
}

// strictness lists the values of "refuse", the weakest first.
var strictness = []string{"none", "malicious", refuseFixable, "all"}

// isAsStrongAs reports whether r refuses, or permits, at least as much as a rule of its kind.
func (r *rule) isAsStrongAs(other *rule) bool {
	switch r.kind {
	case kindHold:
		holdsFixesToo := !r.exemptsFixes || other.exemptsFixes
		return r.minAge >= other.minAge && holdsFixesToo
	case kindAdvisories:
		refusesUnratedToo := !r.allowsUnrated || other.allowsUnrated
		refusesAsMuch := slices.Index(strictness, r.refuse) >= slices.Index(strictness, other.refuse)
		return refusesAsMuch && r.severity <= other.severity && refusesUnratedToo
	case kindLicences:
		return !slices.ContainsFunc(r.licences, func(id string) bool { return !slices.Contains(other.licences, id) })
	case kindWaiver:
		return !r.until.Before(other.until)
	}
	return true
}

// ruleNodes returns the YAML of each rule.
func (p *Policy) ruleNodes() map[*rule]*yaml.Node {
	var decoder nodeDecoder
	doc, _ := parseDocument(p.Text) // p was parsed from this text
	top := decoder.mapping(doc.Content[0], topKeys)

	listed := slices.DeleteFunc(slices.Clone(p.rules), func(r *rule) bool { return r == p.defaultDeny })
	nodes := map[*rule]*yaml.Node{}
	for i, n := range decoder.list(top["rules"]) {
		nodes[listed[i]] = n
	}
	return nodes
}

// asLine formats a rule as one item of a YAML list, with only some of its patterns.
func (r *rule) asLine(written *yaml.Node, subjects []string) string {
	var fields []string
	for pair := range slices.Chunk(written.Content, 2) {
		key, value := pair[0].Value, flowValue(pair[1])
		if key == r.kind && r.kind != kindLicences {
			value = strconv.Quote(strings.Join(subjects, ", "))
		}
		fields = append(fields, key+": "+value)
	}

	line := "- {" + strings.Join(fields, ", ") + "}"
	if advisory.Name(r.source) != r.source { // the line ends up in a pipeline's log
		line += " # with the whole URL, which modmirror policy show prints"
	}
	return line
}

// flowValue formats a scalar, or a list of scalars, in one line. YAML reads Go's quoting.
func flowValue(n *yaml.Node) string {
	n = resolveAlias(n)
	if n.Kind != yaml.SequenceNode {
		return strconv.Quote(strings.TrimSpace(n.Value))
	}

	var items []string
	for _, item := range n.Content {
		items = append(items, flowValue(item))
	}
	return "[" + strings.Join(items, ", ") + "]"
}
