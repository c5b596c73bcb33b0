package sites

import (
	"context"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/guard/policy"
)

// The types of this file add the rules in memory to those that the guard reads from the catalog. So
// the rules are in force before they are committed, and also while a full disk prevents the commit.

// uncommitted returns the rules in force if the catalog may lack a part of them, and otherwise nil.
func (s *Site) uncommitted() *adoption {
	if !s.pending.Load() {
		return nil
	}
	return s.inForce.Load()
}

// Removals returns the removals of stored, and those of the centre.
func (s *Site) Removals(stored guard.Removals) guard.Removals { return removals{s, stored} }

type removals struct {
	site   *Site
	stored guard.Removals
}

func (r removals) Epoch() uint64 { return r.stored.Epoch() + r.site.changes.Load() }

func (r removals) Removals(ctx context.Context) ([]artifact.Removal, error) {
	a := r.site.uncommitted() // first, because the commit may end during the read
	all, err := r.stored.Removals(ctx)
	all = slices.DeleteFunc(all, func(r artifact.Removal) bool { return r.By == byCentre && r.Reason == otherBytes })

	if a != nil && err == nil {
		for _, removal := range a.removals() {
			all = append(all, removal)
		}
	}
	return all, err
}

// Blocks returns the blocks of stored, and those of the centre. stored is nil if the node's own
// blocks are switched off, and then only a site that obeys has the centre's.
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

// Policies wraps stored, so that it returns the centre's policy as the current one.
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
