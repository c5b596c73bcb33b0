package git

import (
	"sync"
	"weak"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// branchTips remembers the commits to which queries have resolved branches. Any later listing of the
// repository then shows whether a branch has moved.
type branchTips struct {
	mu    sync.Mutex
	known map[module.Version]branchTip // guarded by mu
}

type branchTip struct {
	repo        weak.Pointer[repo] // an idle repository must be able to leave memory
	ref, commit string
}

const maxBranchTips = 1000

func (b *branchTips) note(query module.Version, m *mod) {
	ref := "refs/heads/" + query.Version
	if query.Version == "HEAD" {
		ref = "HEAD"
	}
	commit, isBranch := m.refs.commits[ref]
	if !isBranch {
		return
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.known == nil || len(b.known) >= maxBranchTips {
		b.known = map[module.Version]branchTip{}
	}
	b.known[query] = branchTip{weak.Make(m.repo), ref, commit}
}

// markIfMoved marks the failure of a query if the last listing has another commit for its branch.
func (b *branchTips) markIfMoved(query module.Version, err error) error {
	b.mu.Lock()
	tip := b.known[query]
	b.mu.Unlock()

	r := tip.repo.Value()
	if r == nil || !artifact.IsFailure(err) {
		return err
	}

	if listed := r.listings.latest(); listed != nil && listed.commits[tip.ref] != tip.commit {
		return artifact.MayHaveMoved(err)
	}
	return err
}
