package index

import (
	"context"
	"iter"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/feed"
)

// filteredFeed is a view of the catalog that contains only the changes that clients may see.
//
// For a refused version, the feed offers only the go.mod, which the clients of a downstream mirror
// may need for their builds. It omits:
//   - versions with no artifact to offer, which a downstream mirror would assume to be complete,
//   - private versions hosted in another repository, unless the reader has access to it too
//     ([withAliasRight]),
//   - private versions whose module is missing from this node's configuration, and
//   - public versions that are refused because their path is configured as private.
type filteredFeed struct {
	feed.Catalog
	guard   *guard.Guard
	private *private.List
}

// aliasRight reports whether the reader of a feed may read the repository in which a module is
// actually hosted. For example, git.example.com/old may redirect to the repository
// git.example.com/new.
type aliasRight func(modulePath string, alias guard.Alias) bool

type aliasRightKey struct{}

// withAliasRight returns a context that makes [filteredFeed] use the given permission check.
func withAliasRight(ctx context.Context, may aliasRight) context.Context {
	return context.WithValue(ctx, aliasRightKey{}, may)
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

// filterChange removes the refused artifacts from a change, and reports whether clients may see it.
func (x filteredFeed) filterChange(ctx context.Context, change *artifact.Change) (visible bool, err error) {
	man := &change.Manifest
	var alias guard.Alias
	if x.private.IsPrivate(man.Module.Path) {
		alias, err = x.guard.AliasOf(ctx, man.Module)
		if err != nil {
			return false, err
		}

		mayRead, _ := ctx.Value(aliasRightKey{}).(aliasRight)
		if alias.Path != "" && (mayRead == nil || !mayRead(man.Module.Path, alias)) {
			return false, nil
		}
	}

	if guard.IsRefusal(x.guard.CheckShadowed(ctx, man.Module)) {
		return false, nil
	}

	q := guard.Question{Version: man.Module.Version} // does not use the network
	err = x.guard.Check(ctx, man.Module.Path, guard.Alias{}, q)
	if err == nil && alias.Path != "" {
		err = x.guard.Check(ctx, man.Module.Path, alias, q)
	}
	if err != nil && guard.IsRefusal(err) {
		change.Refused = true
		man.Info, man.Zip = artifact.Ref{}, artifact.Ref{}
		err = nil
	}

	empty := man.Info.IsZero() && man.Mod.IsZero() && man.Zip.IsZero()
	return !empty && !resolve.IsUnlisted(x.private, *man), err
}
