package policy

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/advisory"
)

// Facts provides the external data that rules depend on: the current time and the advisories.
type Facts struct {
	Now func() time.Time
	// Match returns the advisories that affect a version. The source is the URL or file of a feed.
	Match func(source, path, version string) []*advisory.Advisory
	// Names reports whether a feed has any advisory for a module. It may be nil.
	Names func(source, path string) bool
	// Fixes returns the vulnerabilities of a version, each with the version at which its affected
	// range ends. It is required for rules with "refuse: fixable".
	Fixes func(source, path, version string) []advisory.Fix
	// IsFix reports whether a version fixes a vulnerability. It is required for rules with "fixes:
	// exempt".
	IsFix func(source, path, version string) bool

	// Unbuilt means that the client does not get the code, so vulnerabilities and licences do not
	// count. Malware does.
	Unbuilt bool
	// CooldownsOver makes a dry run decide as if all cooldowns had ended.
	CooldownsOver bool
}

// Decision is the result of applying the rules to a version. It does not consider the version's
// age, which the caller must check against Hold.
type Decision struct {
	// Refusal is set if the version is refused. Even if it is nil, the version may still be refused
	// because of Hold, Flaws or Licences.
	Refusal *artifact.PolicyError
	// Named is true if the refusing rule targets exactly this path, as opposed to a wildcard or a
	// parent. Callers may then assume that the path is a module path, and not just a package path.
	Named bool
	// DeniedByDefault is true if the version is refused only because of "default: deny".
	DeniedByDefault bool
	// Hold is the applicable hold rule with the highest minimum age.
	Hold Hold
	// IsExemptFix is true if "fixes: exempt" spares the version from a hold rule.
	IsExemptFix bool
	// Flaws lists the vulnerabilities for which the version must be refused if clients can upgrade
	// to a fixed version.
	Flaws []Flaw
	// Licences are the rules that the licence in the version's zip must pass.
	Licences LicenceRules
	// Waived is true if a waiver was applied, so the decision may change when the waiver expires.
	Waived bool
}

// Decide applies the rules to a canonical version.
func (p *Policy) Decide(mv module.Version, facts Facts) Decision {
	return p.DecideFor(mv, noOtherVersion, facts)
}

// noOtherVersion tells [Policy.DecideFor] that the client requested the version being checked, and
// not another version of the same commit.
const noOtherVersion = ""

// DecideFor is like [Policy.Decide] for a commit that has several version names, such as a tag and
// a pseudo-version. It applies the rules to mv, although the client asked for the commit by the
// version in requested. Waivers and allow rules that name exactly that version also apply.
func (p *Policy) DecideFor(mv module.Version, requested string, facts Facts) Decision {
	var buf [8]ruleEntry
	matches := p.matches(buf[:0], names.Fold(mv.Path), names.Release(mv), requested)
	return p.decide(mv, matches, facts)
}

// DecideAs is like [Policy.DecideFor], but looks up the rules under path instead of mv.Path. The
// two must be module paths that lead to the same repository. Waivers for either path apply.
func (p *Policy) DecideAs(mv module.Version, path, requested string, facts Facts) Decision {
	ownMatches := p.matches(nil, names.Fold(mv.Path), mv.Version, requested)
	waivers := slices.DeleteFunc(ownMatches, func(e ruleEntry) bool { return e.kind != kindWaiver })

	mv.Path = path
	matches := p.matches(nil, names.Fold(path), mv.Version, requested)
	d := p.decide(mv, append(matches, waivers...), facts.withoutSummaries())

	// The name of a deny rule reveals the other path, which the client may not be allowed to see.
	if d.Refusal != nil && strings.HasPrefix(d.Refusal.Rule, kindDeny) {
		d.Refusal.Rule = "deny (another path of this repository)"
	}
	return d
}

// withoutSummaries returns facts for a path that the client may not be allowed to see.
func (f Facts) withoutSummaries() Facts {
	redacted := f
	redacted.Match = func(source, path, version string) (found []*advisory.Advisory) {
		for _, a := range f.Match(source, path, version) {
			found = append(found, a.WithoutSummary())
		}
		return found
	}
	redacted.Fixes = func(source, path, version string) (fixes []advisory.Fix) {
		for _, fix := range f.Fixes(source, path, version) {
			fix.Advisory = fix.Advisory.WithoutSummary()
			fixes = append(fixes, fix)
		}
		return fixes
	}
	return redacted
}

// decide combines the rules and waivers that match mv into a decision. It stops at the first
// refusal that is not waived.
func (p *Policy) decide(mv module.Version, matches []ruleEntry, facts Facts) Decision {
	var decision Decision
	waivers := waiverSet{entries: matches, now: facts.Now}
	allowed := p.defaultDeny == nil

	for _, match := range matches {
		switch {
		case match.kind == kindAllow:
			allowed = true

		case match.kind == kindHold && facts.CooldownsOver:
			continue

		case match.kind == kindHold && match.exemptsFixes && p.IsFix(mv, facts):
			decision.IsExemptFix = true

		case match.kind == kindHold && match.minAge > decision.Hold.MinAge() && !waivers.coversRule(kindHold):
			decision.Hold = Hold{policy: p, entry: match}

		case match.kind == kindDeny && !waivers.coversRule(kindDeny):
			refusal := p.denyRefusal(mv, match)
			if !waivers.coversRule(refusal.Waiver) {
				return Decision{Refusal: refusal, Named: names.Canonical(match.pattern) == names.Canonical(mv.Path)}
			}

		case match.kind == kindLicences && !facts.Unbuilt && !waivers.coversRule(kindLicences):
			decision.Licences = LicenceRules{policy: p, rules: append(decision.Licences.rules, match.rule)}

		case match.kind == kindAdvisories && match.refuse != "none":
			advisories := facts.Match(match.source, mv.Path, mv.Version)
			for _, a := range advisories {
				refuses := a.Malicious || match.refuse == "all" && match.isSevere(a) && !facts.Unbuilt
				if refuses && !waivers.coversAdvisory(a) {
					return Decision{Refusal: p.advisoryRefusal(mv, match.rule, a), Named: true}
				}
			}

			if match.refuse != refuseFixable || len(advisories) == 0 || facts.Unbuilt {
				continue
			}
			for _, fix := range facts.Fixes(match.source, mv.Path, mv.Version) {
				if match.isSevere(fix.Advisory) && !waivers.coversAdvisory(fix.Advisory) {
					decision.Flaws = append(decision.Flaws, Flaw{Fix: fix, policy: p, rule: match.rule, path: mv.Path})
				}
			}
		}
	}

	if !allowed && !waivers.coversRule(kindDefault) {
		refusal := p.refusal(mv, p.defaultDeny, "default deny", "no allow rule names this version")
		return Decision{Refusal: refusal, DeniedByDefault: true}
	}
	decision.Waived = waivers.used
	return decision
}

// waiverSet looks up the unexpired waivers for one version, and remembers whether any was used.
type waiverSet struct {
	entries []ruleEntry // the rules and waivers that match the version
	now     func() time.Time
	used    bool
}

// coversRule reports whether an unexpired waiver applies to key. The key is either a kind of rule,
// such as "deny", or the [exactKey] of a single rule. If a waiver applies, it sets s.used.
func (s *waiverSet) coversRule(key string) bool {
	for _, waiver := range s.entries {
		if waiver.waives(key) && s.now().Before(waiver.until) {
			s.used = true
			return true
		}
	}
	return false
}

// coversAdvisory reports whether an advisory is waived. If so, it sets s.used.
func (s *waiverSet) coversAdvisory(a *advisory.Advisory) bool {
	for _, waiver := range s.entries {
		if waiver.waivesAdvisory(a) && s.now().Before(waiver.until) {
			s.used = true
			return true
		}
	}
	return false
}

// matches finds the rules and waivers that apply to a version, and appends them to found. The
// version must be in the form that [names.Release] returns. For requested, see [Policy.DecideFor].
func (p *Policy) matches(found []ruleEntry, path names.Path, release, requested string) []ruleEntry {
	return slices.DeleteFunc(p.byPath.find(found, path), func(e ruleEntry) bool {
		coversVersion := e.permitsExactly(requested) || e.versions.Contains(release)
		return !coversVersion || e.except.has(path)
	})
}

// permitsExactly reports whether r is a waiver or an allow rule that lists version individually.
func (r *rule) permitsExactly(version string) bool {
	permits := r.kind == kindWaiver || r.kind == kindAllow
	return permits && version != noOtherVersion && slices.Contains(r.versions.Exact(), names.VersionKey(version))
}

func advisoryName(a *advisory.Advisory) string { return "advisory " + printable.Text(a.ID) }

func (p *Policy) refusal(mv module.Version, r *rule, name, defaultReason string) *artifact.PolicyError {
	return &artifact.PolicyError{
		Module:  mv,
		Policy:  p.version,
		Rule:    name,
		Reason:  cmp.Or(r.reason, defaultReason),
		Contact: cmp.Or(r.contact, p.contact),
		Since:   r.since,
	}
}

// denyRefusal returns the error for a version that matches a deny rule.
func (p *Policy) denyRefusal(mv module.Version, deny ruleEntry) *artifact.PolicyError {
	name := strings.TrimSpace("deny " + deny.pattern + " " + deny.versions.String())
	refusal := p.refusal(mv, deny.rule, name, "the policy gives none")
	refusal.Waiver = exactKey(name, deny.reason)
	return refusal
}

// advisoryRefusal returns the error for a version that is refused because of an advisory. It does
// not mention the feed, whose URL may contain a secret.
func (p *Policy) advisoryRefusal(mv module.Version, r *rule, a *advisory.Advisory) *artifact.PolicyError {
	e := p.refusal(mv, r, advisoryName(a), cmp.Or(a.Summary, "see the advisory"))
	e.OnlyCode = !a.Malicious
	if r.reason != "" && a.Summary != "" {
		e.Reason += ": " + a.Summary
	}
	if r.severity != advisory.Unrated && !a.Malicious {
		e.Reason = "severity " + a.Severity.String() + ": " + e.Reason
	}
	if a.Published.After(e.Since) {
		e.Since = a.Published
	}
	return e
}
