package policy

import (
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
)

// plausibleRuleName catches typos in the "rule" value of a waiver. A value with a hyphen matches
// only if it is BlockRule or looks like an advisory ID. For example, GO-2024-2687 and
// GHSA-cfgh-jmpq-rvwx match, but default-deny does not.
var plausibleRuleName = regexp.MustCompile(`^(?i:GHSA-\S+|\w+-\S*\d\S*|` + BlockRule + `|[^-]*)$`)

// lint warns about parts of a rule that have no effect, and rejects a waiver with a malformed
// "rule" value.
func (p *parser) lint(n *yaml.Node, r *rule, patterns, except []names.Pattern) {
	if p.stored || p.err != nil {
		return
	}

	if len(patterns) == 0 {
		p.warn(n, "the list of patterns is empty, so the rule has no effect")
	}

	isSingleName := plausibleRuleName.MatchString(r.waivedRule) && !strings.Contains(r.waivedRule, ",")
	if !isSingleName && !exactKeySyntax.MatchString(r.waivedRule) {
		p.fail(n, "%q is not the name of one rule or the id of one advisory, such as hold or GO-2024-2687",
			r.waivedRule)
	}
	kind := strings.ToLower(r.waivedRule)
	waivesKind := slices.Contains(waivableKinds(), kind)
	if waivesKind && !slices.ContainsFunc(p.rules, func(r *rule) bool { return r.kind == kind }) {
		p.warn(n, fmt.Sprintf("the waiver has no effect, because there is no %s rule", kind))
	}

	for _, pattern := range patterns {
		if !pattern.IsGlob() && r.except.has(names.Fold(pattern.String())) {
			p.warn(n, fmt.Sprintf("except covers all of %s, so the rule has no effect on it", pattern))
		}

		if r.kind == kindHold && pattern.IsGlob() && len(r.versions.Exact()) > 0 {
			p.warn(n, fmt.Sprintf("versions limits the whole rule, so it holds back only %s of each module", r.versions))
		}

		_, suffix, _ := module.SplitPathVersion(pattern.String())
		major := module.PathMajorPrefix(suffix)
		if suffix != "" && major != "v1" && !r.versions.HasMajor(major) {
			p.warn(n, fmt.Sprintf("the versions of %s begin with %s, and %s has none of them",
				pattern, major, r.versions))
		}
	}

	for _, e := range except {
		if e.IsGlob() || len(patterns) != 1 {
			continue
		}
		if !patterns[0].Match(e.String()) && !patterns[0].IsBelow(names.Fold(e.String())) {
			p.warn(n, fmt.Sprintf("except %s has no effect, because %s does not match it", e, patterns[0]))
		}
	}
}

// PackageWarnings returns a warning for each deny or hold rule that seems to name a package: it
// matches no stored module, but lies inside one that is served. isServed has each stored module.
func (p *Policy) PackageWarnings(isServed map[string]bool) (warnings []string) {
	matched := map[string]bool{}
	stored := map[string]string{} // by canonical path
	for modulePath := range isServed {
		stored[names.Canonical(modulePath)] = modulePath
		for _, e := range p.byPath.find(nil, names.Fold(modulePath)) {
			matched[e.pattern] = true
		}
	}

	for _, e := range p.byPath.entries() {
		if matched[e.pattern] || e.kind != kindDeny && e.kind != kindHold {
			continue
		}

		pattern := names.Canonical(e.pattern)
		parent := path.Dir(pattern)
		for stored[parent] == "" && strings.Contains(strings.Trim(parent, "/"), "/") {
			parent = path.Dir(parent)
		}
		if isServed[stored[parent]] && names.IsInside(pattern, parent) {
			warnings = append(warnings, fmt.Sprintf("no module %s is stored; if it is a package, the %s rule has no "+
				"effect, and its module %s is still served", e.pattern, e.kind, stored[parent]))
		}
	}
	return warnings
}
