package offer

import (
	"context"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
)

// The filter reads the catalog for each version of a list, so its result for a long list is reused.
// A change of the list or of the rules shows at once. Other changes, such as the end of a hold or a
// waiver, show after reuseFor. Requests for a version are always checked.
const (
	longList = 2 << 10 // bytes; about 200 versions
	reuseFor = 5 * time.Second
)

// filteredList is a result of the filter, with its inputs.
type filteredList struct {
	epoch        uint64
	all, allowed *resolve.Answer
}

// allowedList is [Filter.Allowed] for a list.
func (f *Filter) allowedList(ctx context.Context, req artifact.Request, alias guard.Alias,
	all *resolve.Answer) (*resolve.Answer, error) {
	epoch := f.config.Guard.Epoch()
	r, err := f.rulesOf(ctx, req.Module.Path, alias)
	if err != nil || r.AllowsAll() {
		return all, err
	}

	key := fmt.Sprintln(req.Module.Path, alias.Path, req.CachedOnly)
	if known, ok := f.filtered.Get(key); ok && known.epoch == epoch && known.all == all {
		return known.allowed, nil
	}

	c, cancel, err := r.newChoice(ctx, req.CachedOnly)
	if err != nil {
		return nil, err
	}
	defer cancel()

	allowed, err := c.list(ctx, all)
	isComplete := err == nil && c.fault == nil && ctx.Err() == nil
	if isComplete && len(all.Body) >= longList {
		f.filtered.Put(key, filteredList{epoch, all, allowed}, int64(cap(all.Body)+cap(allowed.Body)), reuseFor)
	}
	return allowed, err
}
