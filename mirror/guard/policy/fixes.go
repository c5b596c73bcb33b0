package policy

import (
	"slices"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/advisory"
)

// refuseFixable is the mode of an advisories rule that refuses a vulnerable version only if clients
// can move to a fixed one. Malicious versions are always refused.
const refuseFixable = "fixable"

// HasFixable reports whether any rule uses "refuse: fixable".
func (p *Policy) HasFixable() bool { return p.fixable }

// Flaw is a vulnerability that affects a module version and is fixed in a later one.
type Flaw struct {
	advisory.Fix
	policy *Policy
	rule   *rule
	path   string // the module path in the advisory
}

// IsFixedBy reports whether moving from mv to another version fixes the flaw.
func (f Flaw) IsFixedBy(mv module.Version, other string, facts Facts) bool {
	release := names.Release(module.Version{Path: mv.Path, Version: other})
	if semver.Compare(release, f.From) < 0 {
		return false
	}

	// A higher +incompatible version is not necessarily newer. If a module went from
	// v11.0.0+incompatible back to v0.20.0, then v11 is old code and lacks the fix.
	movesToIncompatible := semver.Build(other) != "" && semver.Build(mv.Version) == ""
	if movesToIncompatible && semver.Major(other) != semver.Major(f.From) {
		return false
	}

	return !slices.ContainsFunc(facts.Match(f.rule.source, f.path, other), func(a *advisory.Advisory) bool {
		return a.ID == f.Advisory.ID
	})
}

// Refusal returns an error that refuses mv and points the client to the fixed version.
func (f Flaw) Refusal(mv module.Version, fixed string) *artifact.PolicyError {
	e := f.policy.advisoryRefusal(mv, f.rule, f.Advisory)
	e.Reason = "fixed in " + fixed + ": " + e.Reason
	return e
}

// IsFix reports whether an advisory in one of the policy's feeds lists mv as a fixed version.
func (p *Policy) IsFix(mv module.Version, facts Facts) bool {
	var buf [8]ruleEntry
	return slices.ContainsFunc(p.byPath.find(buf[:0], names.Fold(mv.Path)), func(e ruleEntry) bool {
		return e.kind == kindAdvisories && facts.IsFix(e.source, mv.Path, mv.Version)
	})
}

// HighestFix returns the highest version that an advisory for mv lists as fixed, or "".
func (p *Policy) HighestFix(mv module.Version, facts Facts) (highest string) {
	for _, e := range p.byPath.find(nil, names.Fold(mv.Path)) {
		if e.kind != kindAdvisories {
			continue
		}
		for _, fix := range facts.Fixes(e.source, mv.Path, mv.Version) {
			if fix.Exact && semver.Compare(fix.From, highest) > 0 {
				highest = fix.From
			}
		}
	}
	return highest
}

// FactsOf returns Facts backed by the given feeds, which are keyed by source.
func FactsOf(feeds map[string]*advisory.Index, now func() time.Time) Facts {
	return Facts{
		Now:   now,
		Match: func(source, path, version string) []*advisory.Advisory { return feeds[source].Match(path, version) },
		Names: func(source, path string) bool { return feeds[source].Names(path) },
		Fixes: func(source, path, version string) []advisory.Fix { return feeds[source].Fixes(path, version) },
		IsFix: func(source, path, version string) bool { return feeds[source].IsFix(path, version) },
	}
}
