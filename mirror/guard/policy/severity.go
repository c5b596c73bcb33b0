package policy

import (
	"fmt"

	"go.yaml.in/yaml/v3"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/artifact/toolchain"
	"modmirror/mirror/guard/advisory"
)

// parseSeverity reads the threshold of an advisories rule.
func (p *parser) parseSeverity(severity, unrated *yaml.Node, r *rule) {
	if severity == nil {
		if unrated != nil {
			p.fail(unrated, "unrated needs a threshold; without one, the rule covers all advisories, rated or not")
		}
		return
	}

	p.needsProtocol3 = true
	r.severity = advisory.ParseSeverity(p.oneOf(severity, "low", "moderate", "medium", "high", "critical"))
	r.allowsUnrated = p.oneOf(unrated, "refuse", "allow") == "allow"
}

// isSevere reports whether a vulnerability reaches the rule's threshold, or the rule has none.
func (r *rule) isSevere(a *advisory.Advisory) bool {
	if a.Severity == advisory.Unrated {
		return !r.allowsUnrated
	}
	return a.Severity >= r.severity
}

// AdvisoryRule is the view of an advisories rule that decides which advisories are reported.
type AdvisoryRule struct{ rule *rule }

// AdvisoryRules returns the policy's advisories rules. The receiver may be nil.
func (p *Policy) AdvisoryRules() (all []AdvisoryRule) {
	if p == nil {
		return nil
	}

	for _, r := range p.rules {
		if r.kind == kindAdvisories {
			all = append(all, AdvisoryRule{r})
		}
	}
	return all
}

// Source returns the URL or file of the feed.
func (r AdvisoryRule) Source() string { return r.rule.source }

// ThresholdNotes returns warnings about the advisories of a feed that the rule's threshold cannot
// judge. feed may be nil.
func (r AdvisoryRule) ThresholdNotes(feed *advisory.Index) (notes []string) {
	if feed == nil || !r.HasThreshold() {
		return nil
	}

	name := "feed " + advisory.Name(r.Source())
	if !feed.HasRatings() {
		notes = append(notes, name+" has no severities, so all its advisories are unrated; the Go feed of OSV has them")
	}
	if ids := feed.OnlyVectors(); len(ids) > 0 {
		notes = append(notes, fmt.Sprintf("%s: entries with only a CVSS vector count as unrated: %d, such as %s; "+
			"to rate an entry, set its database_specific.severity", name, len(ids), ids[0]))
	}

	ids := feed.UnratedInGo()
	if len(ids) == 0 || !r.Covers(toolchain.Path) {
		return notes
	}

	effect := "each counts as severe, so the rule refuses the Go toolchains that it affects; see docs/policy.md#severity"
	switch {
	case r.rule.allowsUnrated:
		effect = `with "unrated: allow", they refuse no Go toolchain and cause no event, however severe they are`
	case r.rule.refuse != "all" && r.rule.refuse != refuseFixable:
		effect = "each counts as severe, so it causes an event if clients have downloaded an affected Go toolchain"
	}
	return append(notes, fmt.Sprintf("%s: advisories about Go itself without a severity: %d; %s", name, len(ids), effect))
}

// HasThreshold reports whether the rule names a severity.
func (r AdvisoryRule) HasThreshold() bool { return r.rule.severity != advisory.Unrated }

// Covers reports whether the rule applies to a module.
func (r AdvisoryRule) Covers(modulePath string) bool {
	return !r.rule.except.has(names.Fold(modulePath))
}

// Reports reports whether the operator wants to hear of an advisory. That is always so for malware.
func (r AdvisoryRule) Reports(a *advisory.Advisory) bool {
	return a.Malicious || r.reportsVulnerabilities() && r.rule.isSevere(a)
}

func (r AdvisoryRule) reportsVulnerabilities() bool {
	return r.HasThreshold() || r.rule.refuse == "all" || r.rule.refuse == refuseFixable
}

// Key is equal for rules that report the same advisories. It may contain a secret.
func (r AdvisoryRule) Key() string {
	return fmt.Sprintln(r.Source(), r.reportsVulnerabilities(), r.rule.severity, r.rule.allowsUnrated)
}
