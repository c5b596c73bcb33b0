package server

import (
	"context"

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
	stored    guard.Blocks
	histories *replicate.Histories
}

// newCurrentBlocks returns nil if stored is nil, which means that blocks are off.
func newCurrentBlocks(stored guard.Blocks, histories *replicate.Histories) guard.Blocks {
	if stored == nil {
		return nil
	}
	return currentBlocks{stored, histories}
}

func (b currentBlocks) Epoch() uint64 { return b.stored.Epoch() + b.histories.Epoch() }

func (b currentBlocks) Blocks(ctx context.Context) ([]guard.Block, error) {
	all, err := b.stored.Blocks(ctx)
	for _, row := range b.histories.Verdict().Refuse.Blocks {
		block := artifact.BlockOfRow(row)
		all = append(all, guard.Block{Module: block.Module, Reason: block.Reason, Since: block.Time, Removed: block.Removed})
	}
	return all, err
}
