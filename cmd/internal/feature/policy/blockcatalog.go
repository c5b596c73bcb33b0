package policy

import (
	"context"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/guard/malware"
	"modmirror/replicate/catalog"
)

// blockCatalog converts between blocks and the catalog's rows; see [artifact.Block.Row].
type blockCatalog struct {
	malware.Catalog
	entries *private.List
	audit   func(context.Context, catalog.Audit) error
}

// Epoch also advances when the private entries change, because they determine whether a block applies.
func (c blockCatalog) Epoch() uint64 { return c.Catalog.Epoch() + c.entries.Epoch() }

func (c blockCatalog) All(ctx context.Context) ([]artifact.Block, error) {
	blocks, err := c.Catalog.All(ctx)
	for i, row := range blocks {
		blocks[i] = artifact.BlockOfRow(row)
	}
	return blocks, err
}

func (c blockCatalog) Block(ctx context.Context, b artifact.Block) error {
	if err := c.Catalog.Block(ctx, b.Row()); err != nil {
		return err
	}
	return c.auditRemoval(ctx, catalog.ActionBlock, b)
}

func (c blockCatalog) Lift(ctx context.Context, b artifact.Block) error {
	if err := c.Catalog.Lift(ctx, b.Row()); err != nil {
		return err
	}
	return c.auditRemoval(ctx, catalog.ActionLiftBlock, b)
}

// auditRemoval adds the entry that the catalog itself adds only for malware.
func (c blockCatalog) auditRemoval(ctx context.Context, action string, b artifact.Block) error {
	if !b.Removed {
		return nil
	}
	reason := printable.Truncate(b.Module.String()+": "+b.Reason, catalog.MaxAuditReason)
	return c.audit(ctx, catalog.Audit{Actor: "upstream", Action: action, Reason: reason})
}
