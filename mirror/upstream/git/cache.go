package git

import (
	"slices"
	"time"
)

// commitCache caches commit times and go.mod files, so that repeated requests need not run git. It
// is guarded by cloneDir.mu and reset when the clone is deleted. The zero value is ready to use.
type commitCache struct {
	times map[string]time.Time // keyed by hash; an entry implies that the commit is in the clone
	files map[string]*modFile  // keyed by "hash:path"; nil if the file does not exist
	bytes int                  // size of both maps
}

const (
	maxCloneCache = 4 << 20  // the maximum size of one clone's cache, in bytes
	maxAllCaches  = 48 << 20 // the maximum size of all cached commits and refs, in bytes
	entryOverhead = 200      // the memory overhead of a cache entry, in bytes
)

// reserve accounts for a new entry of n bytes, clearing the cache first if it would overflow.
func (m *commitCache) reserve(n int) {
	m.bytes += n + entryOverhead
	if m.bytes > maxCloneCache || m.times == nil {
		*m = commitCache{times: map[string]time.Time{}, files: map[string]*modFile{}, bytes: n + entryOverhead}
	}
}

func (m *commitCache) addTime(commit string, t time.Time) {
	m.reserve(len(commit))
	m.times[commit] = t
}

// addFile caches a go.mod, and returns the number of bytes that the entry takes.
func (m *commitCache) addFile(commit, name string, f *modFile) int {
	n := len(commit) + len(name) + f.bytes()
	m.reserve(n)
	m.files[commit+":"+name] = f
	return n + entryOverhead
}

// trimCaches drops the cached refs and commits of the least recently used repositories, until all
// fit into maxAllCaches. It does nothing until the caches have grown by a sixteenth of that limit
// since they were last trimmed. The caller must hold s.mu.
func (s *Clones) trimCaches() {
	if s.cacheGrowth.Load() < maxAllCaches/16 {
		return
	}
	s.cacheGrowth.Store(0)

	var repos []*repo
	used := map[*repo]time.Time{}
	for _, r := range s.repos {
		repos = append(repos, r)
		used[r] = r.refs.lastUsed()
	}
	slices.SortFunc(repos, func(a, b *repo) int { return used[b].Compare(used[a]) })

	// Repositories can share a clone and refs, so count each of those once.
	var total int64
	keptDirs := map[*cloneDir]bool{}
	keptRefs := map[*refs]bool{nil: true}
	for _, r := range repos {
		r.mu.Lock()
		if total > maxAllCaches && r.users == 0 {
			r.refs.drop()
			if !keptDirs[r.cloneDir] {
				r.listings.dropLatest()
				r.historyOf = nil
				r.commitCache = commitCache{}
			}
		} else if !keptDirs[r.cloneDir] {
			total += int64(r.commitCache.bytes)
			keptDirs[r.cloneDir] = true
		}

		own, _ := r.refs.last()
		for _, refs := range []*refs{own, r.listings.latest(), r.historyOf} {
			if !keptRefs[refs] {
				total += refs.bytes
				keptRefs[refs] = true
			}
		}
		r.mu.Unlock()
	}
}
