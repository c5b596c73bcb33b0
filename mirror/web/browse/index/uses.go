package index

import (
	"slices"
	"strings"
	"sync/atomic"

	"modmirror/mirror/artifact/gomod"
)

// maxVoters limits the number of private modules whose requirements affect the ranking of search
// results. The limit keeps searches fast, because each search checks the user's access to each of
// these modules.
const maxVoters = 300

// requirers lists the stored versions whose go.mod requires a particular module.
type requirers struct {
	edges  []edge
	public atomic.Int32 // number of require lines in edges that come from public modules
}

// vote lists the modules that a private module's last stored version requires. Modules that
// the company's own code depends on rank higher in search results.
type vote struct {
	version  *version
	requires []*requirers
}

// countUses updates the popularity of the modules that v requires. The caller must have called
// addEdges, and must hold Index.mu.
func (s *state) countUses(v *version, f *gomod.File) {
	private := v.entry.private.Load()
	own := vote{version: v}
	for _, mv := range f.Require {
		list := s.requirers[mv.Path]
		if e := s.byPath[mv.Path]; e != nil {
			e.requirers.Store(list)
		}

		if private {
			own.requires = append(own.requires, list)
		} else {
			list.public.Add(1)
		}
	}

	if private && v == v.entry.last.Load() {
		s.votes[v.entry] = own
	}
}

// publicUses returns the popularity of module e: the number of public versions that require it,
// plus the number of its own versions whose zip was stored.
func (e *entry) publicUses() int {
	uses := e.zips.Load()
	if list := e.requirers.Load(); list != nil {
		uses += list.public.Load()
	}
	return int(uses)
}

// privateUses returns, for each module, how many private modules require it. It counts only private
// modules that the reader may see.
func privateUses(r Reader, votes []vote) map[*requirers]int {
	slices.SortFunc(votes, func(a, b vote) int { return strings.Compare(a.version.entry.path, b.version.entry.path) })

	uses := map[*requirers]int{}
	voters := 0
	for _, v := range votes {
		if voters < maxVoters && r.MayRead(v.version.entry.path) && shows(r, v.version) {
			voters++
			for _, list := range v.requires {
				uses[list]++
			}
		}
	}
	return uses
}
