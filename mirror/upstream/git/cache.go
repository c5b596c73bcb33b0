package git

import (
	"slices"
	"time"
)

// commitCache caches the dates and go.mod files of a clone's commits, so that a repeated request
// starts no process. It is dropped with the clone. The zero value is empty. cloneDir.mu guards it.
type commitCache struct {
	times map[string]time.Time // by commit; the clone has these commits
	files map[string]*modFile  // by commit and name; nil: there is no such file
	bytes int                  // size of both maps
}

const (
	maxMemory     = 4 << 20  // bytes for each clone
	maxRemembered = 48 << 20 // bytes of the cached commits and refs of all repositories
	perFact       = 200      // bytes that an entry takes besides its text
)

// reserve counts an entry of n bytes. It empties a full cache.
func (m *commitCache) reserve(n int) {
	if m.bytes += n + perFact; m.bytes > maxMemory || m.times == nil {
		*m = commitCache{times: map[string]time.Time{}, files: map[string]*modFile{}, bytes: n + perFact}
	}
}

func (m *commitCache) addTime(commit string, t time.Time) {
	m.reserve(len(commit))
	m.times[commit] = t
}

// addFile returns the number of bytes that the entry takes.
func (m *commitCache) addFile(commit, name string, f *modFile) int {
	n := len(commit) + len(name) + f.bytes()
	m.reserve(n)
	m.files[commit+":"+name] = f
	return n + perFact
}

// trim drops the cached refs and commits of the least recently used repositories, until all fit
// into maxRemembered. The caller holds s.mu.
func (s *Clones) trim() {
	if s.grown.Load() < maxRemembered/16 {
		return
	}
	s.grown.Store(0)

	var repos []*repo
	used := map[*repo]time.Time{}
	for _, r := range s.repos {
		r.mu.Lock()
		repos, used[r] = append(repos, r), r.used
		r.mu.Unlock()
	}
	slices.SortFunc(repos, func(a, b *repo) int { return used[b].Compare(used[a]) })
	total, keptDirs, keptRefs := int64(0), map[*cloneDir]bool{}, map[*refs]bool{nil: true}
	for _, r := range repos {
		r.mu.Lock()
		if total > maxRemembered && r.users == 0 {
			if r.refs = nil; !keptDirs[r.cloneDir] {
				r.newest, r.whole, r.commitCache = nil, nil, commitCache{}
			}
		} else if !keptDirs[r.cloneDir] {
			total, keptDirs[r.cloneDir] = total+int64(r.commitCache.bytes), true
		}
		for _, refs := range []*refs{r.refs, r.newest, r.whole} {
			if !keptRefs[refs] {
				total, keptRefs[refs] = total+refs.bytes, true
			}
		}
		r.mu.Unlock()
	}
}
