// Package policy decides which module versions a mirror refuses.
//
//	default: allow  # deny: only versions that an allow rule names are served
//	contact: security@example.com
//	rules:
//	  - deny: github.com/example/lib
//	    versions: ">=v1.4.0 <v1.4.3"
//	    reason: malicious release
//	  - hold: "*"
//	    for: 7d
//	    except: [github.com/acme/*]
//	    fixes: exempt
//	  - advisories: /srv/osv/all.zip
//	    refuse: fixable
//	waivers:
//	  - {module: github.com/example/tool, versions: v1.2.0, rule: hold, owner: platform, reason: urgent fix, until: 2030-01-31}
//
// A waiver exempts some versions from a rule until it expires. The code calls this "opening" the
// rule.
//
// Promises:
//
//   - The order of the rules does not affect any decision. A version is refused if any rule
//     refuses it and no waiver exempts it from that rule.
//   - A file with any mistake is rejected entirely. A node that cannot read its policy responds
//     with 503 instead of serving without it.
//   - The age of a version is derived from the position of its record in the checksum database
//     (age.go), so neither the author nor an upstream can choose it.
//   - Making a decision needs no disk or network access, and stores nothing about the module.
//
// The package keeps nothing on disk, because the policy is stored in the catalog. Package guard
// enforces the decisions.
package policy

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
)

// The kinds of rules. Each value is the YAML key that introduces such a rule.
const (
	kindDeny       = "deny"
	kindAllow      = "allow"
	kindHold       = "hold"
	kindAdvisories = "advisories"
	kindDefault    = "default"
	kindWaiver     = "module"
)

// rule is a rule or a waiver.
type rule struct {
	kind, reason, contact string
	key                   string // a hash that identifies the rule; see [Policy.Keys]
	line                  int
	except                index
	versions              names.Range
	since                 time.Time

	// These fields are only set for hold rules.
	wait         time.Duration // the minimum age of a version
	exemptsFixes bool

	// These fields are only set for advisories rules.
	source string // the URL or file of the feed
	refuse string // which affected versions are refused: all, fixable, malicious or none

	// The remaining fields are only set for waivers.
	// opens selects the rules that are waived. It is a kind of rule such as "hold", an advisory ID,
	// a result of exactKey, or "" for all rules.
	opens string
	until time.Time
}

// Policy is a parsed rule file. It does not change once it is in force.
type Policy struct {
	Text   string   // the UTF-8 text, normalized for storage in the catalog (see typed.go)
	Doubts []string // warnings from [Parse] about likely mistakes, with line numbers

	version int64
	contact string
	rules   []*rule
	waivers []*rule
	// byPath indexes all rules and waivers by module path.
	byPath index
	// byVersion is like byPath, but contains only entries that are limited to a version range. Hold
	// rules and their waivers are left out.
	byVersion index
	unlisted  *rule // the "default: deny" rule, or nil if the default is to allow
	fixable   bool  // whether any rule uses "refuse: fixable"
	// newForm and waiverForm describe syntax in this policy that older nodes cannot parse. They
	// require feature level 8 and 9, respectively; see [Policy.NewForm].
	newForm string

	waiverForm string
}

// Keys returns a short hash that identifies each rule. Moving a rule or editing its reason or
// contact does not change its hash.
func (p *Policy) Keys() (keys []string) {
	for _, r := range p.rules {
		keys = append(keys, r.key)
	}
	return keys
}

// Feeds returns the sorted URLs and files of the policy's advisory feeds.
func (p *Policy) Feeds() (sources []string) {
	for _, r := range p.rules {
		if r.kind == kindAdvisories {
			sources = append(sources, r.source)
		}
	}
	slices.Sort(sources)
	return slices.Compact(sources)
}

// Ended returns the line numbers of the expired waivers.
func (p *Policy) Ended(now time.Time) (lines []int) {
	for _, w := range p.waivers {
		if !now.Before(w.until) {
			lines = append(lines, w.line)
		}
	}
	return lines
}

// NextEnd returns when the next waiver expires, or the zero time if there is none.
func (p *Policy) NextEnd(now time.Time) (next time.Time) {
	for _, w := range p.waivers {
		if now.Before(w.until) && (next.IsZero() || w.until.Before(next)) {
			next = w.until
		}
	}
	return next
}

// Facts provides the external data that rules depend on: the current time and the advisories.
type Facts struct {
	Now   func() time.Time
	Match func(source, path, version string) []*advisory.Advisory
	// Names reports whether a feed has any advisory for a module. It may be nil.
	Names func(source, path string) bool
	// Fixes returns where each vulnerability of a version is fixed. It is required for rules with
	// "refuse: fixable".
	Fixes func(source, path, version string) []advisory.Fix
	// IsFix reports whether a version fixes a vulnerability. It is required for rules with "fixes:
	// exempt".
	IsFix func(source, path, version string) bool
}

// Decision is the result of applying the rules to a version. It does not consider the version's
// age, which the caller must check against Hold.
type Decision struct {
	// Refusal is set if the version is refused. Even if it is nil, the version may still be refused
	// because of Hold or Flaws.
	Refusal *artifact.RefusedError
	// Named is true if the refusing rule targets exactly this path, as opposed to a wildcard or a
	// parent. That shows that the path is a module.
	Named bool
	// Unlisted is true if the version is refused only because of "default: deny".
	Unlisted bool
	// Hold is the applicable hold rule with the highest minimum age.
	Hold Hold
	// Flaws lists the vulnerabilities for which the version must be refused if clients can upgrade
	// to a fixed version.
	Flaws []Flaw
	// Waived is true if a waiver was applied, so the decision may change when the waiver expires.
	Waived bool
}

// Decide applies the rules to a canonical version.
func (p *Policy) Decide(mv module.Version, facts Facts) Decision { return p.DecideFor(mv, "", facts) }

// DecideFor is like [Policy.Decide] for a client that requested the commit of mv under a different
// version, given as asked. Waivers and allow rules for exactly that version also apply.
func (p *Policy) DecideFor(mv module.Version, asked string, facts Facts) Decision {
	var room [8]entry
	return p.decide(mv, p.matches(room[:0], names.Fold(mv.Path), names.Release(mv), asked), facts)
}

// DecideAs is like [Policy.DecideFor], but applies the rules for another path of the same module.
// Waivers for either path apply.
func (p *Policy) DecideAs(mv module.Version, path, asked string, facts Facts) Decision {
	waivers := slices.DeleteFunc(p.matches(nil, names.Fold(mv.Path), mv.Version, asked),
		func(e entry) bool { return e.kind != kindWaiver })

	mv.Path = path
	d := p.decide(mv, append(p.matches(nil, names.Fold(path), mv.Version, asked), waivers...), facts)
	// The name of a deny rule reveals the other path, which the client may not be allowed to see.
	if d.Refusal != nil && strings.HasPrefix(d.Refusal.Rule, kindDeny) {
		d.Refusal.Rule = "deny (another path of this repository)"
	}
	return d
}

func (p *Policy) decide(mv module.Version, matches []entry, facts Facts) (d Decision) {
	waived := func(kind string, a *advisory.Advisory) bool {
		ok := slices.ContainsFunc(matches, func(w entry) bool { return w.waives(kind, a) && facts.Now().Before(w.until) })
		d.Waived = d.Waived || ok
		return ok
	}

	listed := p.unlisted == nil
	for _, e := range matches {
		switch {
		case e.kind == kindAllow:
			listed = true

		case e.kind == kindHold && e.wait > d.Hold.For():
			isExempt := e.exemptsFixes && p.isFix(mv, facts)
			if !isExempt && !waived(kindHold, nil) {
				d.Hold = Hold{p, e}
			}

		case e.kind == kindDeny && !waived(kindDeny, nil):
			name := strings.TrimSpace("deny " + e.pattern + " " + e.versions.String())
			refusal := p.refusal(mv, e.rule, name, "the policy gives none")
			refusal.Waiver = exactKey(name, e.reason)
			if !waived(refusal.Waiver, nil) {
				return Decision{Refusal: refusal, Named: names.Canonical(e.pattern) == names.Canonical(mv.Path)}
			}

		case e.kind == kindAdvisories && e.refuse != "none":
			found := facts.Match(e.source, mv.Path, mv.Version)
			for _, a := range found {
				if (a.Malicious || e.refuse == "all") && !waived(kindAdvisories, a) {
					return Decision{Refusal: p.advisoryRefusal(mv, e.rule, a), Named: true}
				}
			}
			if e.refuse == refuseFixable && len(found) > 0 {
				for _, fix := range facts.Fixes(e.source, mv.Path, mv.Version) {
					if !waived(kindAdvisories, fix.Advisory) {
						d.Flaws = append(d.Flaws, Flaw{fix, p, e.rule, mv.Path})
					}
				}
			}
		}
	}

	if !listed && !waived(kindDefault, nil) {
		refusal := p.refusal(mv, p.unlisted, "default deny", "no allow rule names this version")
		return Decision{Refusal: refusal, Unlisted: true}
	}
	return d
}

// matches appends the rules and waivers that apply to a version.
func (p *Policy) matches(found []entry, path names.Path, release, asked string) []entry {
	return slices.DeleteFunc(p.byPath.find(found, path), func(e entry) bool {
		opens := asked != "" && (e.kind == kindWaiver || e.kind == kindAllow) &&
			slices.Contains(e.versions.Exact(), names.VersionKey(asked))
		return !opens && !e.versions.Contains(release) || e.except.has(path)
	})
}

// BlockRule is the rule name reported when a version is refused because the upstream flagged it as
// malware. A waiver can use this name to override such a refusal.
const BlockRule = "upstream-block"

// WaivesBlock reports whether a waiver allows mv even though the upstream flagged it as malware.
// The asked argument is the version that the client requested; see [Policy.DecideFor].
func (p *Policy) WaivesBlock(mv module.Version, asked string, now time.Time) bool {
	return slices.ContainsFunc(p.matches(nil, names.Fold(mv.Path), names.Release(mv), asked), func(w entry) bool {
		return w.waives(BlockRule, nil) && now.Before(w.until)
	})
}

// Contact returns the value of the policy's top-level "contact" field.
func (p *Policy) Contact() string { return p.contact }

// Pinned returns the versions of a module that deny rules list individually rather than by range.
func (p *Policy) Pinned(modulePath string) (pinned []string) {
	var room [8]entry
	for _, e := range p.byVersion.find(room[:0], names.Fold(modulePath)) {
		if e.kind == kindDeny {
			pinned = append(pinned, e.versions.Exact()...)
		}
	}
	return pinned
}

// Selective reports whether the rules can refuse some versions of a module and allow others.
func (p *Policy) Selective(modulePath string, facts Facts) bool {
	path := names.Fold(modulePath)
	if p.byVersion.has(path) {
		return true
	}

	var room [8]entry
	return facts.Names != nil && slices.ContainsFunc(p.byPath.find(room[:0], path), func(e entry) bool {
		return e.kind == kindAdvisories && e.refuse != "none" && facts.Names(e.source, modulePath)
	})
}

// waives reports whether r is a waiver that covers the given kind of rule or [exactKey]. If an
// advisory is given, a waiver for that advisory also matches.
func (r *rule) waives(kind string, a *advisory.Advisory) bool {
	is := func(name string) bool { return strings.EqualFold(r.opens, name) }
	switch {
	case r.kind != kindWaiver:
		return false
	case is("") || is(kind):
		return true
	case a == nil:
		return false
	case is(a.ID) || slices.ContainsFunc(a.Aliases, is):
		return true
	}
	return strings.HasPrefix(r.opens, "advisory ") && is(exactKey(advisoryName(a), ""))
}

func advisoryName(a *advisory.Advisory) string { return "advisory " + artifact.PlainText(a.ID) }

func (p *Policy) refusal(mv module.Version, r *rule, name, reason string) *artifact.RefusedError {
	return &artifact.RefusedError{
		Module:  mv,
		Policy:  p.version,
		Rule:    name,
		Reason:  cmp.Or(r.reason, reason),
		Contact: cmp.Or(r.contact, p.contact),
		Since:   r.since,
	}
}

// advisoryRefusal returns the error for a version that is refused because of an advisory. It does
// not mention the feed, whose URL may contain a secret.
func (p *Policy) advisoryRefusal(mv module.Version, r *rule, a *advisory.Advisory) *artifact.RefusedError {
	e := p.refusal(mv, r, advisoryName(a), cmp.Or(a.Summary, "see the advisory"))
	if r.reason != "" && a.Summary != "" {
		e.Reason += ": " + a.Summary
	}
	if a.Published.After(e.Since) {
		e.Since = a.Published
	}
	return e
}
