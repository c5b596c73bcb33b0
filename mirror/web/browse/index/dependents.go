package index

import (
	"cmp"
	"iter"
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/gomod"
)

// This file answers the question "which modules require this one?". Each require line of a stored
// go.mod is an edge, filed under the required path. For example, if app@v1.0.0 requires lib v1.2.0,
// then graph.requirers["lib"] contains an edge whose "from" is app@v1.0.0 and whose "wanted"
// version is v1.2.0. Both are stored as indexes to save memory.
//
// A query groups the edges by dependent module, and picks for each module the newest version that
// the reader may see.

const (
	maxGraphBytes = 64 << 20 // memory limit for requirements, applied separately to public and private modules
	maxFileBytes  = 256 << 10
	maxEarlier    = 10
)

// graph is the reverse dependency graph of all stored versions.
type graph struct {
	requirers map[string]*requirers // maps a module path to the versions that require it
	wanted    []string              // interned version strings from require lines
	wantedIDs map[string]uint32
	votes     map[*entry]vote // each private module's requirements, used to rank search results

	publicBytes, privateBytes int
	missing                   []missingGoMod // go.mod files that have not reached this node yet
	skipped                   []*version     // versions whose go.mod exceeds a limit
}

// edge is one require line in a go.mod.
type edge struct {
	from uint32 // the requiring version, as an index into state.versions
	// wanted encodes the required version. The lowest bit is set for an indirect requirement, and
	// the remaining bits are an index into graph.wanted.
	wanted uint32
}

func (e edge) wantedID() uint32 { return e.wanted / 2 }
func (e edge) isIndirect() bool { return e.wanted%2 == 1 }

// addEdges adds the requirements of a version. If they exceed a limit, it adds none and returns false.
func (g *graph) addEdges(from uint32, private bool, f *gomod.File) bool {
	used := &g.publicBytes
	if private {
		used = &g.privateBytes
	}

	cost := 0
	for _, mv := range f.Require {
		cost += 10
		if g.requirers[mv.Path] == nil {
			cost += 80 + len(mv.Path)
		}
		if _, ok := g.wantedIDs[mv.Version]; !ok {
			cost += 56 + len(mv.Version)
		}
	}
	if cost > min(maxFileBytes, maxGraphBytes-*used) {
		return false
	}
	*used += cost

	for i, mv := range f.Require {
		id, ok := g.wantedIDs[mv.Version]
		if !ok {
			id = uint32(len(g.wanted))
			g.wantedIDs[mv.Version] = id
			g.wanted = append(g.wanted, mv.Version)
		}

		wanted := 2 * id
		if f.Indirect[i] {
			wanted++
		}

		list := g.requirers[mv.Path]
		if list == nil {
			list = new(requirers)
			g.requirers[mv.Path] = list
		}
		list.edges = append(list.edges, edge{from, wanted})
	}
	return true
}

// compact releases the unused capacity of the edge slices.
func (g *graph) compact() {
	for _, list := range g.requirers {
		list.edges = slices.Clone(list.edges)
	}
}

// Requirement is a line in the go.mod of a dependent.
type Requirement struct {
	Version  string `json:"version"`  // the version of the dependent
	Requires string `json:"requires"` // the version of the required module
	Indirect bool   `json:"indirect"`
}

// Dependent is a module that requires the queried module. The embedded Requirement comes from the
// newest version that does so.
type Dependent struct {
	Path    string `json:"path"`
	Private bool   `json:"private"`
	Requirement
	// Newest is the dependent's newest stored version, which may no longer require the queried
	// module.
	Newest string `json:"newest"`

	last int32
}

// Dependents are the modules that require one module.
type Dependents struct {
	// Unread counts the versions whose go.mod has not arrived on this node, or exceeds a limit.
	Unread int

	reader   Reader
	versions []*version
	wanted   []string
	edges    []edge
	previous []int32 // links each edge to the previous one from the same module; 1-based, 0 means none
	buffer   []edge  // scratch space for the chain method
	// groups holds the dependents in display order. First come private modules whose newest version
	// still requires the queried module, then private modules that no longer require it, and then
	// the same two groups of public modules.
	groups [4][]found
}

// found is a compact form of Dependent, because a popular module has many dependents.
type found struct {
	edge
	newest *version
	last   int32 // head of the module's linked list of edges; see Dependents.previous
}

// Dependents returns the modules that require path. If the last argument is not empty, the result
// is limited to modules that require exactly that version.
func (x *Index) Dependents(r Reader, path, only string) *Dependents {
	x.mu.Lock()
	s := x.stateLocked()
	d := &Dependents{reader: r, versions: s.versions, wanted: s.wanted}
	if list := s.requirers[path]; list != nil {
		d.edges = list.edges
	}
	entries := s.byPathLocked()
	unread := slices.Clone(s.skipped)
	for _, m := range s.missing {
		unread = append(unread, s.versions[m.id])
	}
	x.mu.Unlock()

	for _, v := range unread {
		if r.MayRead(v.entry.path) && shows(r, v) {
			d.Unread++
		}
	}

	// Group the edges by module without a map or a sort. The edges of the module with id i form a
	// linked list that starts at last[i].
	last := make([]int32, len(entries))
	d.previous = make([]int32, len(d.edges)+1)
	for i, e := range d.edges {
		if only == "" || d.wanted[e.wantedID()] == only {
			id := d.versions[e.from].entry.id
			d.previous[i+1] = last[id]
			last[id] = int32(i + 1)
		}
	}

	for _, from := range entries {
		if last[from.id] == 0 || from.path == path || !r.MayRead(from.path) {
			continue
		}
		e, ok := d.newestShown(last[from.id])
		if !ok {
			continue
		}

		v, newest := d.versions[e.from], from.newest.Load()
		if v != newest {
			newest = cmp.Or(x.newestFor(r, from), v)
		}

		group := 0
		if !from.private.Load() {
			group = 2
		}
		if v != newest {
			group++
		}
		d.groups[group] = append(d.groups[group], found{e, newest, last[from.id]})
	}
	return d
}

// All yields the dependents, private modules before public ones. Within each group, modules whose
// newest version has dropped the requirement come last.
func (d *Dependents) All() iter.Seq[Dependent] {
	return func(yield func(Dependent) bool) {
		for i, group := range d.groups {
			for _, f := range group {
				if !yield(Dependent{f.newest.entry.path, i < 2, d.requirement(f.edge), f.newest.name, f.last}) {
					return
				}
			}
		}
	}
}

// IsCurrent reports whether the requirement comes from the dependent's newest version.
func (d Dependent) IsCurrent() bool { return d.Version == d.Newest }

// chain collects the linked list of one module's edges, sorted newest version first. The result is
// only valid until the next call.
func (d *Dependents) chain(last int32) []edge {
	d.buffer = d.buffer[:0]
	for ; last != 0; last = d.previous[last] {
		d.buffer = append(d.buffer, d.edges[last-1])
	}
	slices.SortFunc(d.buffer, d.compare)
	return d.buffer
}

// newestShown searches one dependent's linked list of requirements, which starts at last. It
// returns the requirement from the newest version that the reader may see.
func (d *Dependents) newestShown(last int32) (edge, bool) {
	for _, e := range d.chain(last) {
		if shows(d.reader, d.versions[e.from]) {
			return e, true
		}
	}
	return edge{}, false
}

// compare orders edges by the dependent's version, newest first. If a go.mod requires the same
// module twice, the higher requirement comes first.
func (d *Dependents) compare(a, b edge) int {
	if order := newestFirst(d.versions[a.from], d.versions[b.from]); order != 0 {
		return order
	}
	return semver.Compare(d.wanted[b.wantedID()], d.wanted[a.wantedID()])
}

func (d *Dependents) requirement(e edge) Requirement {
	return Requirement{d.versions[e.from].name, d.wanted[e.wantedID()], e.isIndirect()}
}

// Earlier returns the history of a dependent's requirement: up to ten other versions that it
// required in the past. Each is paired with the dependent's newest version that required it.
func (d *Dependents) Earlier(of Dependent) (list []Requirement) {
	seen := map[string]bool{of.Requires: true}
	for _, e := range d.chain(of.last) {
		r := d.requirement(e)
		isOther := !seen[r.Requires] && r.Version != of.Version
		if isOther && len(list) < maxEarlier && shows(d.reader, d.versions[e.from]) {
			list = append(list, r)
			seen[r.Requires] = true
		}
	}
	return list
}
