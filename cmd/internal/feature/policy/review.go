package policy

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/advisory"
	"modmirror/mirror/guard/policy"
	"modmirror/replicate"
)

const (
	// remoteLookupTimeout is how long a review may query other hosts. After that, it uses only the
	// local catalog.
	remoteLookupTimeout = 10 * time.Second
	// reviewTimeout is the overall timeout for [review.notes].
	reviewTimeout = 15 * time.Second
	maxNotes      = 50 // maximum number of notes of each kind
	maxExampleIDs = 5  // maximum number of advisory IDs quoted in a note
)

// review finds the effects of a policy on the stored modules. It is not safe for concurrent use.
type review struct {
	rules *policy.Policy
	// feeds holds the advisory feeds by source. A value is nil if this node has no copy of the
	// feed.
	feeds          map[string]*advisory.Index
	facts          policy.Facts
	trial          guard.Trial
	catalog        replicate.Reader
	lookupDeadline time.Time
}

func (s *Policies) newReview(rules *policy.Policy, feeds map[string]*advisory.Index) *review {
	facts := policy.FactsOf(feeds, s.Now)
	return &review{
		rules:          rules,
		feeds:          feeds,
		facts:          facts,
		trial:          s.guard.Trial(rules, facts),
		catalog:        s.raft.Replica.Catalog,
		lookupDeadline: time.Now().Add(remoteLookupTimeout),
	}
}

// mayAskRemote reports whether the review still has time to query other hosts.
func (r *review) mayAskRemote() bool { return time.Now().Before(r.lookupDeadline) }

// notes returns warnings about stored modules that the policy leaves without any allowed version,
// and about rules and advisories that may fail to match a stored module.
func (r *review) notes(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, reviewTimeout)
	defer cancel()

	stored, err := r.readStored(ctx)
	var notes []string
	if err == nil {
		notes, err = r.unusableModuleNotes(ctx, stored.refused)
	}

	notes = slices.Concat(
		limitNotes(notes, "stored modules have no allowed version left"),
		limitNotes(r.rules.PackageWarnings(stored.isServed), "rules may name a package"),
		r.advisoryNotes(stored.versions))
	if err != nil {
		notes = append(notes, fmt.Sprintf("not all stored modules were checked: %v", err))
	}
	return notes
}

// storedModules is the verdict of a policy on the catalog.
type storedModules struct {
	isServed map[string]bool                  // for each module, whether a stored zip is allowed
	refused  map[string]*artifact.PolicyError // the modules whose stored zips are all refused
	versions map[string][]string              // those with a zip, by canonical path; only if there are feeds
}

func (r *review) readStored(ctx context.Context) (storedModules, error) {
	s := storedModules{
		isServed: map[string]bool{},
		refused:  map[string]*artifact.PolicyError{},
		versions: map[string][]string{},
	}
	for man, err := range r.catalog.ManifestsAfter(ctx, module.Version{}) {
		if err != nil {
			return storedModules{}, err
		}

		mv, hasZip := man.Module, !man.Zip.IsZero()
		if hasZip && len(r.feeds) > 0 {
			path := names.Canonical(mv.Path)
			s.versions[path] = append(s.versions[path], mv.Version)
		}
		if s.isServed[mv.Path] {
			continue
		}

		s.isServed[mv.Path] = false
		if !hasZip {
			continue
		}
		if refusal := r.rules.Decide(mv, r.facts).Refusal; refusal != nil {
			s.refused[mv.Path] = refusal
		} else {
			delete(s.refused, mv.Path)
			s.isServed[mv.Path] = true
		}
	}
	return s, nil
}

// unusableModuleNotes returns a note for each module in refused that has no allowed version, not
// even among the versions whose zips are not stored.
func (r *review) unusableModuleNotes(ctx context.Context,
	refused map[string]*artifact.PolicyError) (notes []string, err error) {
	for _, path := range slices.Sorted(maps.Keys(refused)) {
		// If the rules treat all versions of the module alike, there is no need to look for one
		// that is allowed.
		if r.rules.Selective(path, r.facts) {
			left, err := r.trial.HasVersionLeft(ctx, path, r.mayAskRemote())
			if err != nil {
				return notes, err
			}
			if left {
				continue
			}
		}

		e := refused[path]
		note := fmt.Sprintf("%s has no allowed version left that this mirror knows; %s is refused by: %s",
			path, e.Module.Version, e.Rule)
		if r.isOnlyVulnerable(e.Module) {
			note += `; "refuse: fixable" would keep it usable`
		}
		notes = append(notes, note)
	}
	return notes, nil
}

// isOnlyVulnerable reports whether a version is refused only for vulnerabilities, not for malware.
func (r *review) isOnlyVulnerable(mv module.Version) bool {
	facts := r.facts
	facts.Match = func(source, path, version string) []*advisory.Advisory {
		advisories := r.facts.Match(source, path, version)
		return slices.DeleteFunc(advisories, func(a *advisory.Advisory) bool { return !a.Malicious })
	}
	return r.rules.Decide(mv, facts).Refusal == nil
}

// advisoryNotes returns notes about advisories that may concern a stored module without matching
// it, such as one for example.com/m/sub when example.com/m is stored. It also reports feed entries
// that cannot be parsed. The map lists the stored versions by path.
func (r *review) advisoryNotes(versions map[string][]string) (notes []string) {
	var unreadable []string
	for _, source := range r.rules.Feeds() {
		for _, d := range r.feeds[source].NearMatches(versions) {
			notes = append(notes, "advisory "+d.Text)
		}
		if warning := r.feeds[source].EcosystemWarning(); warning != "" {
			unreadable = append(unreadable, "feed "+advisory.Name(source)+": "+warning)
		}
		if ids := r.feeds[source].Unreadable(); len(ids) > 0 {
			unreadable = append(unreadable, fmt.Sprintf("feed %s: entries with a name that is not a module path, or with an odd version: %d, such as %s",
				advisory.Name(source), len(ids), strings.Join(ids[:min(len(ids), maxExampleIDs)], ", ")))
		}
	}

	for _, rule := range r.rules.AdvisoryRules() {
		unreadable = append(unreadable, rule.ThresholdNotes(r.feeds[rule.Source()])...)
	}
	return append(limitNotes(notes, "advisories may miss a stored module"), unreadable...)
}

// limitNotes truncates notes to maxNotes, and then appends the line "N more " + rest.
func limitNotes(notes []string, rest string) []string {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes], fmt.Sprintf("%d more %s", len(notes)-maxNotes, rest))
}

// droppedWarnings returns a warning for each rule and approved waiver that would end with next.
func (s *Policies) droppedWarnings(ctx context.Context, next *policy.Policy) (warnings []string) {
	current, _ := s.Current(ctx) // an unreadable policy has nothing in force
	for _, rule := range current.Dropped(next) {
		warnings = append(warnings, "this file drops or changes the rule {"+rule+"}")
	}
	return append(warnings, s.droppedWaiverWarnings(ctx, current, next)...)
}

// droppedWaiverWarnings returns a warning for each active waiver that the proposed policy omits, or
// overrides with a new deny rule.
func (s *Policies) droppedWaiverWarnings(ctx context.Context, current, next *policy.Policy) (warnings []string) {
	now := s.Now()
	noFeeds := policy.FactsOf(nil, s.Now)
	all, err := s.raft.Replica.Policies.Waivers(ctx, now)
	if err != nil {
		return []string{fmt.Sprintf("the approved waivers were not checked: %v", err)}
	}

	for _, w := range all {
		if left, ok := withdrawal(w, current, next, now); ok {
			// On error, the suggested policy line just lacks the module's alias, and is still
			// useful.
			a, _ := s.approvalOf(ctx, left)
			for _, line := range a.Lines() {
				warnings = append(warnings, fmt.Sprintf("this file withdraws the waiver for %s that %s approved; "+
					"to keep it, add under waivers: - %s", w.Module, w.By, line))
			}
			continue
		}
		if !now.Before(w.Until) || !current.Waives(w.Module, w.Rules, now) {
			continue
		}

		refusal := next.Decide(w.Module, noFeeds).Refusal
		if refusal != nil && current.Decide(w.Module, noFeeds).Refusal == nil {
			warnings = append(warnings, fmt.Sprintf("this file refuses %s again: the waiver that %s approved "+
				"does not cover the new or changed rule %q", w.Module, w.By, policy.WaiverKey(refusal)))
		}
	}
	return limitNotes(warnings, "approved waivers are withdrawn")
}
