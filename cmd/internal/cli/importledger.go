package cli

import (
	"context"
	"fmt"

	ledgerapi "modmirror/cmd/internal/feature/ledger"
	"modmirror/mirror/guard/ledger"
)

// importLedger copies the download history in dir, from a former node, to a running one.
func (c *importRun) importLedger(ctx context.Context, dir string) error {
	if c.DryRun {
		return c.out.result(object{"ledger": dir}, "%s is a download history; nothing was imported\n", dir)
	}

	conn, err := c.node.Dial(ctx)
	if err != nil {
		return err
	}
	defer conn.Close()

	old := ledger.OpenReadOnly(dir)
	defer old.Close()

	for at := new(ledger.Cursor); at != nil; {
		batch, err := old.Export(ctx, *at)
		if err != nil {
			return fmt.Errorf("%s: %w", dir, err)
		}
		if _, err := ledgerapi.ImportLedger.Call(ctx, conn, batch); err != nil {
			return fmt.Errorf("import the download history: %w", err)
		}
		at = batch.Next
	}
	return c.out.result(object{"ledger": dir}, "imported the download history in %s; modmirror who now lists its clients\n", dir)
}
