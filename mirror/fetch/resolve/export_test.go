package resolve

import (
	"context"
	"io/fs"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

const (
	MaxListing = maxListing
	MaxHeard   = negativeBytes / 256
)

// MergeList returns the list of path after the upstream has listed versions, and whether it may be
// cached. again is the result of merging that list a second time.
func (r *Resolver) MergeList(ctx context.Context, path string, versions []string) (list, again []byte, cacheable bool, err error) {
	first, cacheable, err := r.list.merge(ctx, path, &entry{versions: versions})
	if err != nil {
		return nil, nil, false, err
	}
	second, _, err := r.list.merge(ctx, path, first)
	if err != nil {
		return nil, nil, false, err
	}
	return first.answer.Body, second.answer.Body, cacheable, nil
}

// Hear notes that the upstream does not have mv, and returns how many such versions are in memory.
func (r *Resolver) Hear(mv module.Version) int {
	r.responses.noteNotFound(r.questionOf(artifact.OpList, mv), fs.ErrNotExist)
	count, _ := r.responses.recent.Size()
	return count
}
