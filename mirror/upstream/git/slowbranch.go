package git

import (
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
)

// Two failing repositories make a git service count as down, and its other repositories are then not
// contacted. But one of those may only be slow, and get new commits. So before a branch gets its old
// commit, its own repository must fail once in that outage, unless the host itself does.

// branchQueries has the running queries that may name a branch.
type branchQueries struct {
	paths sync.Map // each key is a *string with a canonical module path
}

// begin adds a query, unless it names a version or a commit. The caller must call end.
func (b *branchQueries) begin(query module.Version) (end func()) {
	if artifact.IsCanonical(query) || isHex(query.Version) {
		return func() {}
	}

	key := new(names.Canonical(query.Path))
	b.paths.Store(key, nil)
	return func() { b.paths.Delete(key) }
}

// awaits reports whether a query is for a module of the repository.
func (b *branchQueries) awaits(r *remote) bool {
	root := names.Canonical(r.name)
	for key := range b.paths.Range {
		if isWithin(*key.(*string), root) {
			return true
		}
	}
	return false
}

// isOnlyPresumedDown reports whether a repository counts as down just because others have failed.
func (v *service) isOnlyPresumedDown(r *remote) bool {
	v.mu.Lock()
	defer v.mu.Unlock()

	failedAt := r.failedAt.Load()
	hasFailed := failedAt != nil && !failedAt.Before(v.firstFailure)
	return (v.isDown || v.hangs) && !v.hostFails && !hasFailed
}
