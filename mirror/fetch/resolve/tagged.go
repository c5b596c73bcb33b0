package resolve

import (
	"context"
	"slices"

	"modmirror/mirror/artifact"
)

// Tagged returns a new slice of the versions that are not withdrawn.
func (r *Resolver) Tagged(ctx context.Context, path string, versions []string) []string {
	return r.withdrawals.omit(ctx, path, slices.Clone(versions))
}

// WithdrawalsID identifies the response that is stored again whenever a version of a module is
// withdrawn, or its tag returns.
func WithdrawalsID(path string) artifact.ResponseID { return withdrawnID(path, 0) }
