package index

import (
	"cmp"
	"context"
	"iter"
	"maps"
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/modquery"
)

// Requirement is a require line in the go.mod of a [Dependent].
type Requirement struct {
	Version  string `json:"version"`  // the version of the dependent
	Requires string `json:"requires"` // the version of the required module
	Indirect bool   `json:"indirect"`
}

// Dependent is a module that requires the queried module. The embedded Requirement comes from its
// latest version, or else from the newest one that does so.
type Dependent struct {
	Path    string `json:"path"`
	Private bool   `json:"private"`
	Requirement
	// Newest is the dependent's latest stored version, which may not require the queried module.
	Newest string `json:"newest"`

	head int32 // head of the module's linked list of edges; see Dependents.previous
}

// Dependents are the modules that require one module.
type Dependents struct {
	// Unread counts the versions whose go.mod is not on this node, or exceeds a limit.
	Unread int
	// Hidden counts the dependents that the reader may not see. It tells that private modules exist.
	Hidden int
	// Err is the reason why a dependent is missing whose latest version is unknown.
	Err error

	reader   Reader
	versions []*version // all stored versions, indexed by edge.from
	required []string   // version strings, indexed by edge.requiredID
	edges    []edge     // the require lines that name the queried module

	// previous joins the edges of each dependent into a linked list. A link is an index into edges
	// plus one, and 0 ends a list. previous[link] is the link to the same module's previous edge.
	previous []int32
	buffer   []edge // scratch space for sortedEdges
	groups   [numGroups][]compactDependent
}

// The groups of dependents, in display order. A dependent is current if its latest version requires
// the queried module, and former if only other versions do.
const (
	privateCurrent = iota
	privateFormer
	publicCurrent
	publicFormer
	numGroups
)

func groupOf(private, current bool) int {
	switch {
	case private && current:
		return privateCurrent
	case private:
		return privateFormer
	case current:
		return publicCurrent
	}
	return publicFormer
}

// compactDependent is a form of Dependent that saves memory. A popular module has many dependents.
type compactDependent struct {
	edge
	newest *version
	head   int32 // head of the module's linked list of edges; see Dependents.previous
}

// Dependents returns the modules that require path. It considers only versions that r may see. If
// onlyVersion is not empty, only requirements of exactly that version count.
func (x *Index) Dependents(ctx context.Context, r Reader, path, onlyVersion string) *Dependents {
	x.mu.Lock()
	s := x.stateLocked()
	d := &Dependents{reader: r, versions: s.versions, required: s.required}
	if list := s.requirers[path]; list != nil {
		d.edges = list.edges
	}
	entries := s.byPathLocked()
	unindexedVersions := slices.AppendSeq(slices.Clone(s.skipped), maps.Keys(s.onlyZip))
	for _, m := range s.missingGoMods {
		unindexedVersions = append(unindexedVersions, s.versions[m.id])
	}
	x.mu.Unlock()

	for _, v := range unindexedVersions {
		if r.MayRead(v.entry.path) && shows(r, v) {
			d.Unread++
		}
	}

	rulesEpoch := x.catalog.RulesEpoch(ctx)
	heads := d.linkEdges(len(entries), onlyVersion)
	for _, dependent := range entries {
		head := heads[dependent.id]
		if head == 0 || dependent.path == path {
			continue
		}

		edges, mayRead := d.sortedEdges(head), r.MayRead(dependent.path)
		i := slices.IndexFunc(edges, func(e edge) bool { return mayRead && shows(r, d.versions[e.from]) })
		if i < 0 {
			if slices.ContainsFunc(edges, func(e edge) bool { return !d.versions[e.from].gone.Load() }) {
				d.Hidden++
			}
			continue
		}

		latest := d.versions[edges[i].from]
		if dependent.count.Load() > 1 {
			selected, err := x.latestWithGoMod(ctx, r, dependent, rulesEpoch)
			if err != nil {
				d.Err = err
				continue
			}
			latest = cmp.Or(selected, latest)
		}

		current := slices.IndexFunc(edges, func(e edge) bool { return d.versions[e.from] == latest })
		group := groupOf(dependent.private.Load(), current >= 0)
		d.groups[group] = append(d.groups[group], compactDependent{edge: edges[max(i, current)], newest: latest, head: head})
	}
	return d
}

// linkEdges groups the require lines in d.edges by dependent without a map or a sort, by building
// the linked lists in d.previous. It returns the head of each dependent's list, indexed by
// entry.id. If onlyVersion is not empty, it skips lines that require any other version.
func (d *Dependents) linkEdges(numModules int, onlyVersion string) []int32 {
	heads := make([]int32, numModules)
	d.previous = make([]int32, len(d.edges)+1)
	for i, e := range d.edges {
		if onlyVersion == "" || d.required[e.requiredID()] == onlyVersion {
			id := d.versions[e.from].entry.id
			link := int32(i + 1)
			d.previous[link] = heads[id]
			heads[id] = link
		}
	}
	return heads
}

// All yields the dependents, private modules before public ones. Within each group, modules whose
// latest version lacks the requirement come last.
func (d *Dependents) All() iter.Seq[Dependent] {
	return func(yield func(Dependent) bool) {
		for i, group := range d.groups {
			for _, f := range group {
				dependent := Dependent{
					Path:        f.newest.entry.path,
					Private:     i == privateCurrent || i == privateFormer,
					Requirement: d.requirement(f.edge),
					Newest:      f.newest.name,
					head:        f.head,
				}
				if !yield(dependent) {
					return
				}
			}
		}
	}
}

// IsCurrent reports whether the requirement comes from the dependent's latest version.
func (d Dependent) IsCurrent() bool { return d.Version == d.Newest }

// sortedEdges returns the require lines of one dependent, those of its newest version first. link
// is the start of that dependent's linked list in d.previous. The result is only valid until the
// next call.
func (d *Dependents) sortedEdges(link int32) []edge {
	d.buffer = d.buffer[:0]
	for ; link != 0; link = d.previous[link] {
		d.buffer = append(d.buffer, d.edges[link-1])
	}
	slices.SortFunc(d.buffer, d.compare)
	return d.buffer
}

// compare orders two require lines by the version whose go.mod contains them, newest first. If a
// go.mod requires the same module twice, the higher requirement comes first.
func (d *Dependents) compare(a, b edge) int {
	if order := modquery.CompareLatest(d.versions[b.from].name, d.versions[a.from].name); order != 0 {
		return order
	}
	return semver.Compare(d.required[b.requiredID()], d.required[a.requiredID()])
}

func (d *Dependents) requirement(e edge) Requirement {
	return Requirement{
		Version:  d.versions[e.from].name,
		Requires: d.required[e.requiredID()],
		Indirect: e.isIndirect(),
	}
}

// Earlier returns up to ten other versions of the queried module that other versions of a
// dependent require. Each is paired with the dependent's newest version that required it.
func (d *Dependents) Earlier(of Dependent) (list []Requirement) {
	const maxEarlier = 10

	seen := map[string]bool{of.Requires: true}
	for _, e := range d.sortedEdges(of.head) {
		r := d.requirement(e)
		isOther := !seen[r.Requires] && r.Version != of.Version
		if isOther && len(list) < maxEarlier && shows(d.reader, d.versions[e.from]) {
			list = append(list, r)
			seen[r.Requires] = true
		}
	}
	return list
}
