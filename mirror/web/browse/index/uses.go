package index

import (
	"slices"
	"strings"
	"sync/atomic"

	"modmirror/mirror/artifact/gomod"
)

// maxVoters limits how many private modules influence the order of results. Each costs a check of
// the reader's rights.
const maxVoters = 300

// requirers are the versions that require one module path.
type requirers struct {
	edges  []edge
	public atomic.Int32 // counts the edges from public modules
}

// vote lists the requirements of a private module's newest version. They rank higher in a search.
type vote struct {
	version  *version
	requires []*requirers
}

// countUses counts the requirements of v. The caller has added their edges, and holds Index.mu.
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

	if private && v == v.entry.newest.Load() {
		s.votes[v.entry] = own
	}
}

// publicUses counts the public versions that require e, and those of e that clients have downloaded.
func (e *entry) publicUses() int {
	uses := e.zips.Load()
	if list := e.requirers.Load(); list != nil {
		uses += list.public.Load()
	}
	return int(uses)
}

// privateUses counts for each module the private modules that require it, and that the reader may see.
func privateUses(r Reader, votes []vote) map[*requirers]int {
	slices.SortFunc(votes, func(a, b vote) int { return strings.Compare(a.version.entry.path, b.version.entry.path) })

	uses, voters := map[*requirers]int{}, 0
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
