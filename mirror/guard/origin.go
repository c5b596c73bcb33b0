package guard

import (
	"context"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// origin is the commit and the repository recorded in a stored .info file.
type origin struct {
	commit string
	alias  Alias
	// privateEpoch is the value of Config.Private.Epoch when this origin was computed. A cached
	// origin is stale once the private module configuration changes.
	privateEpoch uint64
}

// originOf returns the commit and repository recorded in a version's .info file, or the zero value
// if that file is not stored.
func (g *Guard) originOf(ctx context.Context, mv module.Version) (origin, error) {
	privateEpoch := g.config.Private.Epoch()
	if o, ok := g.origins.Get(mv); ok && o.privateEpoch == privateEpoch {
		return o, nil
	}

	body, err := g.config.Catalog.Info(ctx, mv)
	if err != nil || body == nil {
		return origin{}, artifact.NotAbsent(err)
	}
	info, err := artifact.ParseInfo(body)
	if err != nil {
		return origin{}, err
	}

	o := origin{
		commit:       info.Commit(),
		alias:        StoredAlias(g.config.Private, mv.Path, info),
		privateEpoch: privateEpoch,
	}
	g.origins.put(mv, o)
	return o, nil
}

// unknownCommit takes the place of a commit hash that is not known.
const unknownCommit = ""

// commitIndex groups the stored versions of a module path by their commits.
type commitIndex struct {
	// versions maps each commit hash, or unknownCommit, to its versions.
	versions map[string][]string
	// unreadable lists the tags whose stored .info file cannot be read. Their commits are unknown.
	// That causes an error only if such a tag is refused, because the guard needs a tag's commit
	// only to refuse the other versions at that commit too.
	unreadable []string
}

// storedCommits returns the versions stored under one of the module's paths, grouped by commit.
func (m Module) storedCommits(ctx context.Context, path string) (commitIndex, error) {
	return m.guard.commitIndexes.get(m, path, func() (commitIndex, int, error) {
		stored, err := m.guard.config.Catalog.Versions(ctx, path)
		if err != nil && !artifact.IsAbsent(err) {
			return commitIndex{}, 0, err
		}

		index := commitIndex{versions: map[string][]string{}}
		for _, v := range stored {
			if commit, err := module.PseudoVersionRev(v); err == nil {
				index.versions[commit] = append(index.versions[commit], v)
			} else if o, err := m.guard.originOf(ctx, module.Version{Path: path, Version: v}); err == nil {
				index.versions[o.commit] = append(index.versions[o.commit], v)
			} else {
				index.unreadable = append(index.unreadable, v)
			}
		}
		return index, len(stored), ctx.Err()
	})
}
