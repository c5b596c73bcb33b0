package admin

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"modmirror/replicate"
)

// AckFork acknowledges a fork and returns the evidence of it.
func AckFork(ctx context.Context, n *replicate.Node, database string) (evidence []byte, err error) {
	f, err := n.Catalog.Fork(ctx, database)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("no fork of %s is waiting to be acknowledged", database)
	}
	if err != nil {
		return nil, err
	}
	return []byte(f.String()), n.SumDBs.AckFork(ctx, database)
}
