package sites

import (
	"context"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// The guard reads removals, blocks and the policy from the catalog. The wrappers in this file
// overlay the centre's rules, which are held in memory. The rules thus take effect before they are
// committed, even if a full disk prevents the commit.

// uncommitted returns the current rules if they may not be fully committed yet, and otherwise nil.
func (s *Site) uncommitted() *adoption {
	if !s.pending.Load() {
		return nil
	}
	return s.inForce.Load()
}

// Removals wraps the stored removals, adding those from the centre that are not committed yet.
func (s *Site) Removals(stored guard.Removals) guard.Removals { return removals{s, stored} }

type removals struct {
	site   *Site
	stored guard.Removals
}

func (r removals) Epoch() uint64 { return r.stored.Epoch() + r.site.changes.Load() }

func (r removals) Removals(ctx context.Context) ([]artifact.Removal, error) {
	// Get the uncommitted rules before reading the catalog. In the opposite order, we would miss
	// removals whose commit finishes between the two reads.
	a := r.site.uncommitted()
	all, err := r.stored.Removals(ctx)
	all = slices.DeleteFunc(all, func(r artifact.Removal) bool { return r.By == byCentre && r.Reason == otherBytes })

	if a != nil && err == nil {
		for _, removal := range a.removals() {
			all = append(all, removal)
		}
	}
	return all, err
}

// Blocks wraps the stored malware blocks, adding those from the centre. The argument is nil if
// blocks are disabled on this node. In that case the centre's blocks apply only if the site has a
// [Link].
func (s *Site) Blocks(stored guard.Blocks) guard.Blocks { return blocks{s, stored} }

type blocks struct {
	site   *Site
	stored guard.Blocks
}

func (b blocks) Epoch() uint64 {
	if b.stored == nil {
		return b.site.changes.Load()
	}
	return b.stored.Epoch() + b.site.changes.Load()
}

func (b blocks) Blocks(ctx context.Context) (all []guard.Block, err error) {
	var a *adoption
	if b.stored != nil {
		a = b.site.uncommitted()
		all, err = b.stored.Blocks(ctx)
	} else if b.site.obeys() {
		a = b.site.inForce.Load()
	}

	if a != nil {
		for _, block := range a.rules.Blocks {
			all = append(all, guard.Block{Module: block.At(), Reason: block.Reason, Since: block.Time})
		}
	}
	return all, err
}

// Policies wraps the stored policies, so that the centre's policy is current even before it is
// committed.
func (s *Site) Policies(stored policy.Catalog) policy.Catalog { return policies{stored, s} }

type policies struct {
	policy.Catalog
	site *Site
}

func (p policies) Epoch() uint64 { return p.Catalog.Epoch() + p.site.changes.Load() }

func (p policies) Policy(ctx context.Context, version int64) (artifact.Policy, error) {
	a := p.site.uncommitted()
	stored, err := p.Catalog.Policy(ctx, version)
	if a == nil || version != 0 || err != nil {
		return stored, err
	}

	// Ignore the error: if the text cannot be parsed, the enforcer refuses all versions.
	next, changed, _ := p.site.nextPolicy(a, stored)
	if !changed {
		return stored, nil
	}

	held := artifact.Policy{Version: next.Version, Time: a.Issued, By: next.By, Text: next.Text}
	for _, key := range next.Keys {
		held.Rules = append(held.Rules, artifact.RuleStart{Key: key, Since: a.Issued})
	}
	return held, nil
}
