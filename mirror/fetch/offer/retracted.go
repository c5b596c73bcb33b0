package offer

import (
	"context"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
)

// Retracted returns the held versions that the list of a module leaves out, because a refused
// version retracts them. A site cannot find that out: it never sees the refused version.
func (f *Filter) Retracted(ctx context.Context, path string) ([]string, error) {
	r, err := f.rulesOf(ctx, path, guard.Alias{})
	if err != nil || r.AllowsAll() {
		return nil, err
	}

	list, _, err := f.config.Resolver.List(ctx, path, true)
	if artifact.IsAbsent(err) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}

	c, cancel, err := r.newChoice(ctx, true)
	if err != nil {
		return nil, err
	}
	defer cancel()

	retracted := only(c.stored, c.hiddenRetractions(ctx, strings.Fields(string(list.Body))).Contains)
	artifact.SortVersions(retracted)
	return retracted, nil
}
