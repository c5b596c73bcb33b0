package offer

import (
	"context"
	"iter"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/feed"
)

// Feed returns the changes of c that clients may see.
//
// Of a refused version it offers only the go.mod, which a follower's builds may need. It leaves
// out:
//   - versions without an artifact to offer, which a follower would take for complete ones,
//   - private versions from another repository, because the feed checks only the module's own
//     path,
//   - unlisted versions, and refused public versions under a private entry.
func (f *Filter) Feed(c feed.Catalog) feed.Catalog { return filteredFeed{c, f} }

type filteredFeed struct {
	feed.Catalog
	*Filter
}

func (x filteredFeed) Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error] {
	return func(yield func(artifact.Change, error) bool) {
		for c, err := range x.Catalog.Changes(ctx, from) {
			visible := false
			if err == nil {
				visible, err = x.filterChange(ctx, &c)
			}
			if (err != nil || visible) && !yield(c, err) {
				return
			}
		}
	}
}

// filterChange removes the refused artifacts from c, and reports whether clients may see c.
func (f *Filter) filterChange(ctx context.Context, c *artifact.Change) (visible bool, err error) {
	man := &c.Manifest
	if man.Record.IsOwn() {
		if alias, err := f.config.Guard.AliasOf(ctx, man.Module); err != nil || alias.Path != "" {
			return false, err
		}
	}
	if guard.IsRefusal(f.config.Guard.CheckShadowed(ctx, man.Module)) {
		return false, nil
	}
	r, err := f.rulesOf(ctx, man.Module.Path, guard.Alias{})
	if err == nil {
		err = r.verdict(ctx, man.Module.Version, false)
	}
	if err != nil && guard.IsRefusal(err) {
		c.Refused, man.Info, man.Zip, err = true, artifact.Ref{}, artifact.Ref{}, nil
	}
	empty := man.Info.IsZero() && man.Mod.IsZero() && man.Zip.IsZero()
	return !empty && !resolve.IsUnlisted(f.config.Private, *man), err
}
