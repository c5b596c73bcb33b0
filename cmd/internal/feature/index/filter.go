package index

import (
	"context"
	"errors"
	"iter"

	"modmirror/mirror/artifact"
	"modmirror/mirror/guard"
	"modmirror/mirror/remote/feed"
)

// filteredFeed is a view of the catalog that contains only the changes that clients may see.
//
// For a refused version, the feed offers the go.mod, and the .info if the rules spare it. The
// clients of a downstream mirror need them for their module graphs. The feed omits:
//   - versions with no artifact to offer, which a downstream mirror would assume to be complete,
//   - private versions hosted in another repository, unless the reader has access to it too
//     ([withClient]),
//   - private versions whose module is missing from this node's configuration, and
//   - public versions that are refused because their path is configured as private.
type filteredFeed struct {
	feed.Catalog
	guard *guard.Guard
}

type clientKey struct{}

// withClient returns a context for a client that has asked for private modules too.
func withClient(ctx context.Context, client guard.Client) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

var anonymous = guard.ClientWith(func(string) bool { return false })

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
// [feed.Pages] checks the permission for the path.
func (x filteredFeed) filterChange(ctx context.Context, change *artifact.Change) (visible bool, err error) {
	client, ok := ctx.Value(clientKey{}).(guard.Client)
	if !ok {
		client = anonymous
	}

	man := &change.Manifest
	version, err := x.guard.VersionExceptPath(ctx, client, *man)
	if err != nil {
		if version.Unlisted || guard.IsRefusal(err) || errors.As(err, new(*guard.AccessError)) {
			return false, nil
		}
		return false, err
	}

	err = version.Check(ctx, artifact.Info)
	if err != nil && guard.IsRefusal(err) {
		change.Refused = true
		man.Zip = artifact.Ref{}
		err = version.CheckForGraph(ctx)
	}
	if err != nil && guard.IsRefusal(err) {
		man.Info = artifact.Ref{}
		err = nil
	}

	empty := man.Info.IsZero() && man.Mod.IsZero() && man.Zip.IsZero()
	return !empty, err
}
