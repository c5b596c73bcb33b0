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

// NewForm returns a key or value of the policy that nodes below a feature level cannot parse, or "".
func (p *Policy) NewForm() (form string, level int) {
	if p.waiverForm != "" {
		return p.waiverForm, 9
	}
	return p.newForm, 8
}

// HasFixable reports whether a decision can have Flaws.
func (p *Policy) HasFixable() bool { return p.fixable }

// Flaw is an advisory that affects a version, and does not affect some later ones.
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

	// A module that went from v11.0.0+incompatible back to v0.20.0 has old code in its high versions.
	if semver.Build(other) != "" && semver.Build(mv.Version) == "" && semver.Major(other) != semver.Major(f.From) {
		return false
	}

	return !slices.ContainsFunc(facts.Match(f.rule.source, f.path, other), func(a *advisory.Advisory) bool {
		return a.ID == f.Advisory.ID
	})
}

// Refusal returns the refusal of mv, for which fixed is an allowed fix.
func (f Flaw) Refusal(mv module.Version, fixed string) *artifact.RefusedError {
	e := f.policy.advisoryRefusal(mv, f.rule, f.Advisory)
	e.Reason = "fixed in " + fixed + ": " + e.Reason
	return e
}

// isFix reports whether a feed of the policy names a version as the fix of an advisory.
func (p *Policy) isFix(mv module.Version, facts Facts) bool {
	var room [8]entry
	return slices.ContainsFunc(p.byPath.find(room[:0], names.Fold(mv.Path)), func(e entry) bool {
		return e.kind == kindAdvisories && facts.IsFix(e.source, mv.Path, mv.Version)
	})
}

// FactsOf returns Facts that read the given feeds. The keys of feeds are their sources.
func FactsOf(feeds map[string]*advisory.Index, now func() time.Time) Facts {
	return Facts{
		Now:   now,
		Match: func(source, path, version string) []*advisory.Advisory { return feeds[source].Match(path, version) },
		Names: func(source, path string) bool { return feeds[source].Names(path) },
		Fixes: func(source, path, version string) []advisory.Fix { return feeds[source].Fixes(path, version) },
		IsFix: func(source, path, version string) bool { return feeds[source].IsFix(path, version) },
	}
}
