package removal

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/guard/origin"
)

// uploadsOfSameCommit returns the module's stored versions that the removal does not cover, although
// they have its commit. They are only named: a publisher states the commit, and may add other files.
// The versions in unknown cannot be compared, because they or the removed one state no commit.
func (s Server) uploadsOfSameCommit(ctx context.Context, removed module.Version, stored []module.Version,
	covered equivalents) (others, unknown []string) {
	commit, path := s.commitOf(ctx, removed), withoutMajor(removed.Path)
	if len(covered.stored) == 0 || !s.Private.IsFromUploads(removed.Path) {
		return nil, nil
	}

	for _, mv := range stored {
		if withoutMajor(mv.Path) != path || slices.Contains(covered.stored, mv) {
			continue
		}

		// Either hash may be abbreviated. A shorter value, such as a Perforce change, must be equal.
		const minHash = 7
		other := s.commitOf(ctx, mv)
		n := min(len(commit), len(other))
		switch {
		case n == 0:
			unknown = append(unknown, mv.String())
		case other == commit || n >= minHash && other[:n] == commit[:n]:
			others = append(others, mv.String())
		}
	}

	slices.Sort(others)
	slices.Sort(unknown)
	return others, unknown
}

// commitOf returns the commit of an uploaded or imported version, or "". A damaged row must not
// prevent a removal, so it counts as an unknown commit.
func (s Server) commitOf(ctx context.Context, mv module.Version) string {
	upload, _ := s.Raft.Replica.Catalog.Provenance(ctx, mv)
	from, _ := origin.Of(ctx, s.Catalog, mv)

	stated, _, _ := strings.Cut(upload.Commit, " ") // a publisher can add a remark
	return strings.ToLower(cmp.Or(stated, from.Commit))
}

func withoutMajor(path string) string {
	prefix, _, _ := module.SplitPathVersion(names.Canonical(path))
	return prefix
}
