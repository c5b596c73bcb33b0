package exposure

import (
	"context"
	"maps"
	"slices"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/guard/advisory"
)

const (
	listedFor  = 7 * 24 * time.Hour
	maxNotices = 10
)

// Notice describes a recent event for the dashboard. It may name a private module.
type Notice struct {
	Time     time.Time         `json:"time"` // zero if no event was sent, which only malware can have
	Advisory advisory.Advisory `json:"advisory"`
	Module   module.Version    `json:"module"`  // the highest affected version
	Clients  int               `json:"clients"` // 0 if none is known
}

// Recent returns the downloaded malware and the events of the last week, as of the last check. Only
// the leader has them. Recent does not block.
func (w *Watcher) Recent() []Notice {
	if notices := w.recent.Load(); notices != nil {
		return *notices
	}
	return nil
}

func (w *Watcher) notices(ctx context.Context, all []exposure) (notices []Notice, _ error) {
	for _, x := range all {
		marks, err := w.config.Catalog.Marks(ctx, x.marks())
		if err != nil {
			return nil, err
		}

		versions := slices.Collect(maps.Keys(x.rows))
		module.Sort(versions)
		n := Notice{Advisory: *x.advisory, Module: versions[len(versions)-1], Clients: w.event(x, false).ClientCount}
		for _, at := range marks {
			if at.After(longAgo) && at.After(n.Time) {
				n.Time = at
			}
		}

		if n.Advisory.Malicious || time.Since(n.Time) < listedFor {
			notices = append(notices, n)
		}
	}
	return notices, nil
}

// Combine returns the most urgent notices without duplicates: malware, and then the newest.
func Combine(all []Notice) (combined []Notice) {
	slices.SortStableFunc(all, func(a, b Notice) int { return b.Time.Compare(a.Time) })

	for _, malicious := range []bool{true, false} {
		for _, n := range all {
			if n.Advisory.Malicious == malicious && len(combined) < maxNotices && !slices.ContainsFunc(combined, n.repeats) {
				combined = append(combined, n)
			}
		}
	}
	return combined
}

func (n Notice) repeats(o Notice) bool {
	return n.Module.Path == o.Module.Path && (n.Advisory.Has(o.Advisory.ID) || o.Advisory.Has(n.Advisory.ID))
}
