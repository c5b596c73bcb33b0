package sites

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard/policy"
	"modmirror/mirror/remote/rules"
)

// A bundle carries either the complete rules, or only removals and malware blocks
// ([rules.Refusals]). Complete rules replace the earlier ones, so they cannot omit a private module:
// that would lift the rules about it. Refusals can, because they state which modules they cover.

// Refusals returns the removals and malware blocks of the public modules, and of the private ones
// that match the patterns.
func (c *Centre) Refusals(ctx context.Context, patterns []string) (rules.Refusals, error) {
	r := rules.Refusals{Issued: c.config.Replica.Now(), Private: patterns}
	all, err := c.Rules(ctx, []string{private.All})
	if err != nil {
		return r, err
	}
	isCovered := coverage(patterns, c.config.Host.IsPrivate)

	for _, removal := range removalsOf(&all.Rules, r.Issued) {
		if isCovered(removal.Module) {
			r.Removals = append(r.Removals, removal)
		}
	}

	// The site does not get the waivers, so it must not get the blocks that they override.
	waivers := new(policy.Policy)
	if all.Rules.Policy.Version > 0 {
		if waivers, err = policy.ParseStored(all.Rules.Policy.Text); err != nil {
			return r, err
		}
	}
	for _, block := range all.Rules.Blocks {
		if isCovered(block.Module) && !waivers.WaivesBlock(block.At(), block.Version, r.Issued) {
			r.Blocks = append(r.Blocks, block)
		}
	}
	return r, nil
}

// coverage returns a function that reports whether a module is public or matches a pattern.
func coverage(patterns []string, isPrivate func(modulePath string) bool) func(modulePath string) bool {
	return func(path string) bool {
		matches := func(pattern string) bool { return names.StoredPattern(pattern).Match(path) }
		return slices.ContainsFunc(patterns, matches) || !isPrivate(path)
	}
}

// PrivateNames returns the private module paths and patterns in r and its advisory feeds, sorted.
func (c *Centre) PrivateNames(r rules.Rules) ([]string, error) {
	found := slices.AppendSeq(c.config.Feeds.Modules(), maps.Keys(r.Findings))
	for _, refusal := range slices.Concat(r.Removals, r.Blocks) {
		found = append(found, refusal.Module)
	}
	for _, d := range r.Shadowed {
		found = append(found, d.Module)
	}

	if r.Policy.Version > 0 {
		_, err := policy.ForSite(r.Policy.Text, func(p names.Pattern) bool {
			found = append(found, p.String())
			return true
		})
		if err != nil {
			return nil, err
		}
	}

	slices.Sort(found)
	return slices.DeleteFunc(slices.Compact(found), func(name string) bool {
		// The pattern host/secret* names host/secret too.
		return !c.config.Host.IsPrivate(name) && !c.config.Host.IsPrivate(strings.TrimRight(name, "*"))
	}), nil
}

// AdoptRefusals commits the removals and blocks from a bundle that key has signed, and undoes the
// earlier ones that the bundle's centre has withdrawn. It changes nothing if the site has a [Link],
// or newer rules of that centre, and nothing about a module that a newer bundle has covered.
func (s *Site) AdoptRefusals(ctx context.Context, r rules.Refusals, key note.Verifier) error {
	if s.hasLink() {
		return nil
	}

	if !s.commitLock.Acquire(ctx) {
		return fmt.Errorf("earlier rules are still being committed: %w", artifact.ErrUnavailable)
	}
	defer s.commitLock.Release()

	if err := s.config.Sync(ctx); err != nil {
		return err
	}
	committed, _, err := s.config.Replica.Sites.Decisions(ctx)
	if err != nil {
		return err
	}
	adopted, err := s.load(ctx)
	if err != nil {
		return err
	}

	author := bundleAuthor(key.KeyHash())
	hasRulesOfCentre := adopted.signed != nil && bundleAuthor(rules.KeyID(adopted.signed)) == author
	if hasRulesOfCentre && adopted.Issued.After(r.Issued) {
		return nil
	}

	isCovered := coverage(r.Private, s.config.IsPrivate)
	want := refusalSet{removals: r.Removals, blocks: r.Blocks, author: author}
	want.governs = func(modulePath, by string, at time.Time) bool {
		isOfCentre := by == author || by == byCentre && hasRulesOfCentre
		return isOfCentre && at.Before(r.Issued) && isCovered(modulePath)
	}
	if want, err = s.withoutSuperseded(ctx, want, author, r.Issued); err != nil {
		return err
	}

	steps := slices.Concat(s.removalSteps(want, committed), s.blockSteps(want, committed))
	if err := runSteps(ctx, steps); err != nil {
		return err
	}
	return s.storeReceipt(ctx, receipt{Author: author, Issued: r.Issued, Private: r.Private})
}

// bundleAuthor returns the author of the removals and blocks that [Site.AdoptRefusals] commits. It
// names the centre's key, so that the bundles of one centre never undo those of another.
func bundleAuthor(keyID uint32) string { return fmt.Sprintf("%s (key %08x)", byCentre, keyID) }
