package diff

import (
	"cmp"
	"go/token"
	"maps"
	"path"
	"slices"
)

// tracer follows a package's exported names to the hidden declarations that they depend on.
type tracer struct {
	*apiComparison
	start    *pkgComparison
	internal map[string]*pkgComparison
	visited  map[ref]bool

	found   []finding
	foreign []string // the packages of other modules that were reached, and may have changed
}

// finding is a change that clients can notice. Its Symbol lacks the text of the declarations.
type finding struct {
	Symbol
	from, to *decl
}

// trace returns the changes that p exposes. They can be in p, or in the given internal packages.
func (c *apiComparison) trace(p *pkgComparison, internal map[string]*pkgComparison) *tracer {
	t := &tracer{apiComparison: c, start: p, internal: internal, visited: map[ref]bool{}}

	var names []string
	for n := range p.nodes {
		if n.aspect == declaration && isVisible(n) {
			names = append(names, n.name)
		}
	}
	slices.Sort(names)
	for _, name := range names {
		t.follow(name)
	}

	byName := func(a, b node) int { return cmp.Or(cmp.Compare(a.name, b.name), cmp.Compare(a.aspect, b.aspect)) }
	for _, n := range slices.SortedFunc(maps.Keys(p.changes), byName) {
		if isVisible(n) {
			t.addChanges(p, n, "")
		}
	}
	return t
}

// isVisible reports whether the importers of a package can name n.
func isVisible(n node) bool { return token.IsExported(n.name) || n.name == packageClause }

// follow visits the hidden nodes that an exported name depends on.
func (t *tracer) follow(name string) {
	todo := t.start.dependencies(nil, node{name: name})
	todo = t.start.dependencies(todo, node{name, comparability})

	for len(todo) > 0 {
		r := todo[len(todo)-1]
		todo = todo[:len(todo)-1]

		isOwn := r.pkg == t.start.path
		if isOwn && isVisible(r.node) || t.visited[r] {
			continue
		}
		t.visited[r] = true

		p := t.start
		if !isOwn {
			p = t.enter(r.pkg)
		}
		if p != nil {
			t.addChanges(p, r.node, name)
			todo = p.dependencies(todo, r.node)
		}
	}
}

// enter returns the internal package with this path, or nil if the trace ends there. A public
// package of the module has its own entry in the report.
func (t *tracer) enter(importPath string) *pkgComparison {
	if t.mayBeUpgraded(importPath) && len(t.foreign) < maxProblems && !slices.Contains(t.foreign, importPath) {
		t.foreign = append(t.foreign, importPath)
	}
	return t.internal[importPath]
}

func (t *tracer) addChanges(p *pkgComparison, n node, via string) {
	for _, c := range p.changes[n] {
		s := Symbol{Change: changeOf(c.from != nil, c.to != nil), Via: via, Note: c.note}
		s.Name = cmp.Or(c.from, c.to).fullName()
		if p != t.start {
			s.Name = path.Base(p.path) + "." + s.Name
		}
		t.found = append(t.found, finding{s, c.from, c.to})
	}
}
