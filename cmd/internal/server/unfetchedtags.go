package server

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/units"
	"modmirror/mirror/fetch/resolve"
)

// When an entry changes from git to uploads, the mirror stops fetching its tags. A tag that no
// client has downloaded yet then disappears, although a go.mod may require it.

const unfetchedAdvice = "to keep one, check out its tag and run modmirror publish, " +
	"or change the entry back and run modmirror warm"

// tagsTimeout limits the search for unfetched tags during a reload.
const tagsTimeout = 10 * time.Second

// warnOfLeavingGit returns the warnings about a reload that changes modules from git to uploads. It
// must run before the change, while the node can still list the tags.
func (n *Node) warnOfLeavingGit(old, next config.Private) (warnings []string) {
	before, after := old.Modules(), next.Modules()
	leavesGit := func(path string) bool { return before.IsFromGit(path) && after.IsFromUploads(path) }

	patterns := append(before.Served(), after.Served()...)
	patterns = slices.DeleteFunc(patterns, func(p string) bool { return !leavesGit(p) })
	if len(patterns) == 0 || !n.role.isPrimary {
		return nil
	}

	slices.Sort(patterns)
	warning := "private: " + strings.Join(slices.Compact(patterns), ", ") +
		" changed from git to uploads, so tags that were never fetched are no longer available"

	ctx, cancel := context.WithTimeout(context.Background(), tagsTimeout)
	defer cancel()
	tags := n.unfetchedTags(ctx, leavesGit, func(path string) []string {
		if list, err := n.modules.Resolver.List(ctx, path, resolve.AllowNetwork); err == nil {
			return slices.Clone(list)
		}
		return nil // the warning does not claim to name every tag
	})
	if len(tags) > 0 {
		warning += ", including " + describeTags(tags)
	}
	return []string{warning + "; " + unfetchedAdvice}
}

// logUnfetchedTags covers an entry that changed during a restart. The node then knows only the tags
// in the version lists that its catalog has saved.
func (n *Node) logUnfetchedTags(ctx context.Context) {
	takesUploads := func(path string) bool { return n.modules.Resolver.Source(path).IsCatalog }
	if !slices.ContainsFunc(n.privateModules.Served(), takesUploads) {
		return
	}

	tags := n.unfetchedTags(ctx, takesUploads, func(path string) []string {
		listing, _ := n.replica.Catalog.Listing(ctx, path) // a module that was always uploaded has none
		return listing.Versions
	})
	if len(tags) > 0 {
		// Above the debug level, the log replaces each private name with the pattern of its entry.
		n.log.Warn("modules now come from uploads, so tags that were never fetched are no longer available; "+
			"to see their names, start with --log-level debug; "+unfetchedAdvice, "tags", describeTags(tags))
	}
}

// unfetchedTags returns the listed versions that were never stored, for the selected modules of the
// catalog. After an error, the result is incomplete.
func (n *Node) unfetchedTags(ctx context.Context, selects func(path string) bool,
	list func(path string) []string) []string {
	paths, _ := n.replica.Catalog.AllModules(ctx, "")
	paths = slices.DeleteFunc(paths, func(path string) bool { return !selects(path) })

	const concurrentLists = 8
	tags := make([][]string, len(paths))
	fairshare.Each(len(paths), concurrentLists, func(i int) {
		stored, err := n.replica.Catalog.Versions(ctx, paths[i])
		for _, v := range list(paths[i]) {
			mv := module.Version{Path: paths[i], Version: v}
			if err == nil && !slices.Contains(stored, v) && n.replica.Retention.CheckRemoved(ctx, mv) == nil {
				tags[i] = append(tags[i], mv.String())
			}
		}
	})
	return slices.Concat(tags...)
}

func describeTags(tags []string) string {
	const named = 20
	if len(tags) <= named {
		return strings.Join(tags, ", ")
	}
	return strings.Join(tags[:named], ", ") + " and " + units.Count(len(tags)-named, "other")
}
