package server

import (
	"context"

	"modmirror/cmd/internal/feature/policy"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/replicate"
	"modmirror/replicate/cluster"
)

// currentRemovals reads the list of removed versions, but fails if this node is known to have
// missed a removal or policy change. Every decision to serve a version consults this list, so an
// outdated node returns 503 rather than apply old rules. It adds the removals of second histories.
type currentRemovals struct {
	replicate.Retention
	freshness *cluster.Freshness
	histories *replicate.Histories
}

func (r currentRemovals) Epoch() uint64 { return r.Retention.Epoch() + r.freshness.Epoch() }

func (r currentRemovals) Removals(ctx context.Context) ([]artifact.Removal, error) {
	if err := r.freshness.Check(ctx, cluster.VersionRules); err != nil {
		return nil, err
	}

	all, err := r.Retention.Removals(ctx)
	return append(all, r.histories.Verdict().Refuse.Removals...), err
}

// currentBlocks adds the malware blocks of second histories to those in the catalog.
type currentBlocks struct {
	stored    *policy.Blocks
	histories *replicate.Histories
}

func (b currentBlocks) Epoch() uint64 { return b.stored.Epoch() + b.histories.Epoch() }

func (b currentBlocks) Blocks(ctx context.Context) (blocks []guard.Block, _ error) {
	all, err := b.stored.All(ctx)
	for _, row := range b.histories.Verdict().Refuse.Blocks {
		all = append(all, artifact.BlockOfRow(row))
	}

	for _, block := range all {
		blocks = append(blocks, guard.Block{Module: block.Module, Reason: block.Reason, Since: block.Time, Removed: block.Removed})
	}
	return blocks, err
}
