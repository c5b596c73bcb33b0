package guard

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/policy"
)

// Trial is a dry run of a policy: it shows what a Guard would decide if the policy were in force.
type Trial struct{ guard *Guard }

// Trial returns a dry run of the given policy.
func (g *Guard) Trial(rules *policy.Policy, facts policy.Facts) Trial {
	c := g.config
	c.Policy = c.Policy.Trial(rules, facts)
	return Trial{New(c)}
}

// Guard returns a Guard that applies the policy of the dry run.
func (t Trial) Guard() *Guard { return t.guard }

// ErrLicenceUnread means that only a licence rule could refuse a version, and its zip was not read.
var ErrLicenceUnread = errors.New("the licence is not known")

// Rule returns the name of the rule that would refuse a stored zip, or "" if there is none. If
// lookUp is true, it queries remote hosts for versions that fix the zip's vulnerabilities, and
// reads the zip's licence. The error may be [ErrLicenceUnread].
func (t Trial) Rule(ctx context.Context, mv module.Version, lookUp bool) (string, error) {
	var alias Alias
	var err error
	if t.guard.config.Private.IsConfigured(mv.Path) { // only a private version has an alias
		alias, err = t.guard.AliasOf(ctx, mv)
	}

	for _, name := range pathAndAlias(mv.Path, alias) {
		if err == nil {
			err = t.check(ctx, mv, name, lookUp)
		}
	}

	if refusal, ok := err.(*artifact.PolicyError); ok {
		return refusal.Rule, nil
	}
	return "", err
}

// check returns the policy's refusal of mv, if any. It matches the rules against name, which is
// the module's path or its alias.
func (t Trial) check(ctx context.Context, mv module.Version, name string, lookUp bool) error {
	m, err := t.guard.ModuleAs(ctx, mv.Path, Alias{Path: name})
	if err != nil {
		return err
	}

	// Report only refusals caused by the policy. Ignore removals, malware blocks, and public
	// versions that are shadowed (refused because their path is now private). checkFlaws still uses
	// the unmodified m, because such versions cannot serve as the fix for a vulnerability.
	onlyRules := m
	onlyRules.removed = nil
	onlyRules.blocked = nil
	onlyRules.shadowed = nil
	onlyRules.differences = nil

	ruling := onlyRules.Rule(mv.Version)
	if ruling.Refusal != nil {
		return ruling.Refusal
	}
	if err := m.checkFlaws(ctx, Question{Version: mv.Version, Zip: true, LookUp: lookUp}, ruling.flaws); err != nil {
		return err
	}
	if len(m.deniedVersions) > 0 || m.mayInherit(mv.Version) { // the search reads the .info
		if _, err := onlyRules.searchCommit(ctx, Question{Version: mv.Version}); err != nil {
			return err
		}
	}

	if lookUp {
		onlyRules.ReadLicence(ctx, mv.Version)
	}
	unread, err := m.checkLicence(ctx, mv.Version, ruling.licences)
	if unread && err == nil && m.Rule(mv.Version).Refusal == nil {
		return ErrLicenceUnread
	}
	return err
}

// Fixes returns the [Findings.Fixes] for a version. It uses only local data.
func (t Trial) Fixes(ctx context.Context, mv module.Version) (map[string]time.Time, error) {
	s, err := t.guard.Survey(ctx, mv.Path, []string{mv.Version}, time.Time{})
	return s.Fixes, err
}

// HasVersionLeft reports whether the policy would allow at least one published or listed version of
// a module. If lookUp is true, it also queries remote hosts for versions and their ages. A version
// of unknown age counts as allowed.
func (t Trial) HasVersionLeft(ctx context.Context, path string, lookUp bool) (bool, error) {
	m, err := t.guard.Module(ctx, path)
	if err != nil {
		return false, err
	}
	known, err := m.versions(ctx)
	if err != nil {
		return false, err
	}

	c := &t.guard.config
	lookupCtx := ctx
	lookUp = lookUp && c.Source != nil
	if lookUp {
		var cancel context.CancelFunc
		lookupCtx, cancel = context.WithTimeout(ctx, c.Wait)
		defer cancel()
		tags, _ := c.Source.Tags(lookupCtx, path) // after an error, only the catalog's list is used
		known = sortUnique(slices.Concat(known, tags))
	}

	return slices.ContainsFunc(known, func(version string) bool {
		r := m.Rule(version)
		return r.Refusal == nil && !IsRefusal(m.checkAge(lookupCtx, Question{Version: version, LookUp: lookUp}, r.hold))
	}), nil
}
