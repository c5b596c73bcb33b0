package policy

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/advisory"
)

// WaiverKey returns the value that a waiver needs in its "rule" field to override the refusal.
func WaiverKey(e *artifact.PolicyError) string {
	kind, id, _ := strings.Cut(e.Rule, " ")
	switch {
	case kind != "advisory":
		return cmp.Or(e.Waiver, kind)
	case isUsableID(id):
		return id
	}
	return exactKey(e.Rule, noReason) // the parser would not accept this advisory ID in a waiver
}

// isUsableID reports whether the parser would recognize id as an advisory ID in a waiver.
func isUsableID(id string) bool {
	if !strings.Contains(id, "-") || strings.ContainsAny(id, ", ") || len(id) > maxContact {
		return false
	}
	return isWaivable(id) && plausibleRuleName.MatchString(id) && !strings.EqualFold(id, BlockRule)
}

// exactKey returns a key that waives one specific deny rule or advisory, such as "deny
// example.com/m <v1.2.0 #5d41402a". The hash includes the rule's reason. A waiver granted for a
// licence problem thus stops applying if the reason changes to malware.
func exactKey(name, reason string) string {
	sum := sha256.Sum256([]byte(name + "\n" + reason))
	suffix := " #" + hex.EncodeToString(sum[:4])
	oneLine := strings.Join(strings.Fields(printable.Text(name)), " ")
	return printable.Truncate(oneLine, maxContact-len(suffix)) + suffix
}

// noReason is passed to exactKey for an advisory, whose key depends only on its ID.
const noReason = ""

// exactKeySyntax matches the results of exactKey.
var exactKeySyntax = regexp.MustCompile(`^(deny|advisory) .*#[0-9a-f]{8}$`)

// BlockRule is the rule name reported when a version is refused because the upstream flagged it as
// malware. A waiver can use this name to override such a refusal.
const BlockRule = "upstream-block"

// RemovalRule is reported in place of [BlockRule] if an upstream mirror has removed the version. The
// same waiver overrides it.
const RemovalRule = BlockRule + " (removal)"

// WaivesBlock reports whether a waiver allows mv even though the upstream flagged it as malware.
// For the meaning of requested, see [Policy.DecideFor].
func (p *Policy) WaivesBlock(mv module.Version, requested string, now time.Time) bool {
	matches := p.matches(nil, names.Fold(mv.Path), names.Release(mv), requested)
	return slices.ContainsFunc(matches, func(w ruleEntry) bool {
		return w.waives(BlockRule) && now.Before(w.until)
	})
}

// WithWaiver returns a copy of the policy in which the given rule is waived for all modules. The
// receiver may be nil.
func (p *Policy) WithWaiver(key string) *Policy {
	c := Policy{byPath: patternIndex{}}
	if p != nil {
		c = *p
		c.byPath = maps.Clone(p.byPath)
	}

	// Clip the slice, so that appending the waiver cannot write to an array shared with p.
	c.byPath[allModules.Prefix()] = slices.Clip(c.byPath[allModules.Prefix()])
	farFuture := time.Unix(1<<40, 0)
	c.byPath.add(allModules, &rule{kind: kindWaiver, waivedRule: key, until: farFuture})
	return &c
}

// WithoutWaivers returns a copy of the policy in which all waivers have ended.
func (p *Policy) WithoutWaivers() *Policy {
	c := *p
	c.waivers, c.byPath = nil, patternIndex{}
	for prefix, entries := range p.byPath {
		c.byPath[prefix] = slices.DeleteFunc(slices.Clone(entries), func(e ruleEntry) bool { return e.kind == kindWaiver })
	}
	return &c
}

// Waiver describes a waiver for one module pattern.
type Waiver struct {
	Pattern, Versions, Rule, Owner string
	Until                          time.Time
}

// Ending returns the waivers that end within the period and are not renewed, the earliest first.
func (p *Policy) Ending(now time.Time, period time.Duration) (ending []Waiver) {
	all := slices.DeleteFunc(p.byPath.entries(), func(e ruleEntry) bool { return !e.until.After(now) })
	for _, w := range all {
		renews := func(later ruleEntry) bool {
			sameVersions := later.pattern == w.pattern && later.versions.String() == w.versions.String()
			return sameVersions && later.until.After(w.until) && later.waivesKey(w.waivedRule)
		}
		if w.until.Sub(now) <= period && !slices.ContainsFunc(all, renews) {
			ending = append(ending, Waiver{w.pattern, w.versions.String(), w.waivedRule, w.owner, w.until})
		}
	}

	slices.SortStableFunc(ending, func(a, b Waiver) int { return a.Until.Compare(b.Until) })
	return ending
}

// Waives reports whether all the given rules are waived for a version. The receiver may be nil.
func (p *Policy) Waives(mv module.Version, keys []string, now time.Time) bool {
	return now.Before(p.WaivedUntil(mv, keys))
}

// WaivedUntil returns the time until which all the given rules are waived for a version. It is zero
// if a rule has no waiver. The receiver may be nil.
func (p *Policy) WaivedUntil(mv module.Version, keys []string) time.Time {
	if p == nil || len(keys) == 0 {
		return time.Time{}
	}

	ends := make([]time.Time, len(keys))
	for _, w := range p.matches(nil, names.Fold(mv.Path), names.Release(mv), noOtherVersion) {
		for i, key := range keys {
			if w.waivesKey(key) && w.until.After(ends[i]) {
				ends[i] = w.until
			}
		}
	}
	return slices.MinFunc(ends, time.Time.Compare)
}

// waives reports whether r is a waiver that covers the given kind of rule or [exactKey]. A waiver
// that names no rule covers everything but malware, which its author cannot have foreseen.
func (r *rule) waives(key string) bool {
	if r.kind != kindWaiver {
		return false
	}
	if r.waivedRule == "" {
		return key != BlockRule && !advisory.IsMalwareID(key)
	}
	return strings.EqualFold(r.waivedRule, key)
}

// waivesAdvisory reports whether r is a waiver that covers the given advisory.
func (r *rule) waivesAdvisory(a *advisory.Advisory) bool {
	if r.kind != kindWaiver {
		return false
	}
	if r.waivedRule == "" {
		return !a.Malicious
	}
	if r.waives(kindAdvisories) || a.Has(r.waivedRule) {
		return true
	}
	return strings.HasPrefix(r.waivedRule, "advisory ") && r.waives(exactKey(advisoryName(a), noReason))
}

// waivesKey reports whether r is a waiver for the refusal whose [WaiverKey] is key.
func (r *rule) waivesKey(key string) bool {
	switch {
	case r.waives(key):
		return true
	case strings.HasPrefix(key, kindDeny+" "): // the key of one deny rule
		return r.waives(kindDeny)
	case strings.ContainsAny(key, "- ") && key != BlockRule: // the key of one advisory
		return r.waivesAdvisory(&advisory.Advisory{ID: key, Malicious: advisory.IsMalwareID(key)})
	}
	return false
}
