package sites

import (
	"context"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// The guard (see package guard) decides which versions may be served, based on the removals, blocks
// and policy in the catalog. The wrappers in this file add the centre's rules, which are held in
// memory. The rules thus take effect before they are committed, even if a full disk prevents the
// commit.
//
// Each wrapper's Epoch method returns a counter that tells the guard when to reload. The counter
// increases whenever the catalog's rules or the rules in memory change.

// uncommitted returns the centre's current rules if they may not be fully committed to this site's
// catalog yet, and otherwise nil.
func (s *Site) uncommitted() *signedRules {
	if !s.pending.Load() {
		return nil
	}
	return s.current.Load()
}

// Removals wraps the stored removals, adding those from the centre that are not committed yet.
func (s *Site) Removals(stored guard.Removals) guard.Removals {
	return removalOverlay{site: s, stored: stored}
}

type removalOverlay struct {
	site   *Site
	stored guard.Removals
}

func (r removalOverlay) Epoch() uint64 { return r.stored.Epoch() + r.site.changes.Load() }

func (r removalOverlay) Removals(ctx context.Context) ([]artifact.Removal, error) {
	// Get the uncommitted rules before reading the catalog. In the opposite order, we would miss
	// removals whose commit finishes between the two reads.
	pending := r.site.uncommitted()
	all, err := r.stored.Removals(ctx)
	all = slices.DeleteFunc(all, isZipReplacement)

	if pending != nil && err == nil {
		for _, removal := range pending.refusals().removalsByVersion() {
			all = append(all, removal)
		}
	}
	return all, err
}

// Blocks wraps the stored list of versions that are blocked as malware, adding those that the
// centre blocks. The argument is nil if blocking is disabled on this node. In that case the
// centre's blocks apply only if they arrive over a [Link], and not if they come from a bundle.
func (s *Site) Blocks(stored guard.Blocks) guard.Blocks {
	return blockOverlay{site: s, stored: stored}
}

type blockOverlay struct {
	site   *Site
	stored guard.Blocks
}

func (b blockOverlay) Epoch() uint64 {
	if b.stored == nil {
		return b.site.changes.Load()
	}
	return b.stored.Epoch() + b.site.changes.Load()
}

func (b blockOverlay) Blocks(ctx context.Context) (all []guard.Block, err error) {
	var extra *signedRules
	if b.stored != nil {
		extra = b.site.uncommitted()
		all, err = b.stored.Blocks(ctx)
	} else if b.site.hasLink() {
		extra = b.site.current.Load()
	}

	if extra != nil {
		for _, block := range extra.rules.Blocks {
			all = append(all, guard.Block{Module: block.At(), Reason: block.Reason, Since: block.Time})
		}
	}
	return all, err
}

// Policies wraps the stored policies, so that the centre's policy is current even before it is
// committed.
func (s *Site) Policies(stored policy.Catalog) policy.Catalog {
	return policyOverlay{Catalog: stored, site: s}
}

type policyOverlay struct {
	policy.Catalog
	site *Site
}

func (p policyOverlay) Epoch() uint64 { return p.Catalog.Epoch() + p.site.changes.Load() }

// Policy returns the given version of the policy, or the current policy if version is 0. Only the
// current policy is affected by uncommitted rules.
func (p policyOverlay) Policy(ctx context.Context, version int64) (artifact.Policy, error) {
	pending := p.site.uncommitted()
	stored, err := p.Catalog.Policy(ctx, version)
	if pending == nil || version != 0 || err != nil {
		return stored, err
	}

	// Return the centre's policy even if it cannot be parsed. The policy enforcer will fail to
	// parse it too, and then refuses all module versions.
	next, changed, _ := p.site.nextPolicy(pending, stored)
	if !changed {
		return stored, nil
	}

	overlay := artifact.Policy{Version: next.Version, Time: pending.Issued, By: next.By, Text: next.Text}
	for _, key := range next.Keys {
		overlay.Rules = append(overlay.Rules, artifact.RuleStart{Key: key, Since: pending.Issued})
	}
	return overlay, nil
}
