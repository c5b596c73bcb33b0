package api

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
	// askFor is how long a review may query other hosts. After that, it uses only the local
	// catalog.
	askFor = 10 * time.Second
	// readFor is the overall timeout for [review.notes].
	readFor  = 15 * time.Second
	maxNotes = 50 // maximum number of notes of each kind
)

// review finds the effects of a policy on the stored modules. It is not safe for concurrent use.
type review struct {
	rules *policy.Policy
	// feeds holds the advisory feeds by source. A value is nil if this node has no copy of the
	// feed.
	feeds     map[string]*advisory.Index
	facts     policy.Facts
	trial     guard.Trial
	retention replicate.Retention
	askUntil  time.Time
}

func (s *Policies) newReview(rules *policy.Policy, feeds map[string]*advisory.Index) *review {
	facts := policy.FactsOf(feeds, s.Now)
	return &review{rules: rules, feeds: feeds, facts: facts, trial: s.guard.Trial(rules, facts), retention: s.retention,
		askUntil: time.Now().Add(askFor)}
}

func (r *review) mayAsk() bool { return time.Now().Before(r.askUntil) }

// notes returns warnings about stored modules that the policy leaves without any allowed version,
// and about advisories that may fail to match a stored module.
func (r *review) notes(ctx context.Context) []string {
	ctx, cancel := context.WithTimeout(ctx, readFor)
	defer cancel()

	refused, used, err := r.readStored(ctx)
	var notes []string
	if err == nil {
		notes, err = r.withoutVersion(ctx, refused)
	}

	notes = append(limitNotes(notes, "stored modules have no allowed version left"), r.advisoryNotes(used)...)
	if err != nil {
		notes = append(notes, fmt.Sprintf("not all stored modules were checked: %v", err))
	}
	return notes
}

// readStored returns a refusal for each module whose stored zips are all refused. If the policy has
// feeds, it also returns the stored versions by canonical path.
func (r *review) readStored(ctx context.Context) (refused map[string]*artifact.RefusedError,
	used map[string][]string, err error) {
	refused, used = map[string]*artifact.RefusedError{}, map[string][]string{}
	usable := "" // the last module with an allowed version; the versions of a module are adjacent
	for z, err := range r.retention.Stored(ctx) {
		if err != nil {
			return nil, nil, err
		}

		mv := z.Module
		if len(r.feeds) > 0 {
			path := names.Canonical(mv.Path)
			used[path] = append(used[path], mv.Version)
		}
		if mv.Path == usable {
			continue
		}

		if refusal := r.rules.Decide(mv, r.facts).Refusal; refusal != nil {
			refused[mv.Path] = refusal
		} else {
			delete(refused, mv.Path)
			usable = mv.Path
		}
	}
	return refused, used, nil
}

func (r *review) withoutVersion(ctx context.Context,
	refused map[string]*artifact.RefusedError) (notes []string, err error) {
	for _, path := range slices.Sorted(maps.Keys(refused)) {
		// If the rules treat all versions of the module alike, there is no need to look for one
		// that is allowed.
		if r.rules.Selective(path, r.facts) {
			left, err := r.trial.HasVersionLeft(ctx, path, r.mayAsk())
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
		return slices.DeleteFunc(r.facts.Match(source, path, version), func(a *advisory.Advisory) bool { return !a.Malicious })
	}
	return r.rules.Decide(mv, facts).Refusal == nil
}

func (r *review) advisoryNotes(used map[string][]string) (notes []string) {
	var unreadable []string
	for _, source := range r.rules.Feeds() {
		for _, d := range r.feeds[source].Doubts(used) {
			notes = append(notes, "advisory "+d.Text)
		}
		if ids := r.feeds[source].Unreadable(); len(ids) > 0 {
			unreadable = append(unreadable, fmt.Sprintf("feed %s: entries with a name that is no module path, or with an odd version: %d, such as %s",
				advisory.Name(source), len(ids), strings.Join(ids[:min(len(ids), 5)], ", ")))
		}
	}
	return append(limitNotes(notes, "advisories may miss a stored module"), unreadable...)
}

func limitNotes(notes []string, rest string) []string {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes], fmt.Sprintf("%d more %s", len(notes)-maxNotes, rest))
}
