package diff

import (
	"cmp"
	"go/token"
	"slices"
)

// maxPackageSize limits the memory for the declarations of one version of a package, in bytes.
// The largest package of the AWS SDK takes about 14 MiB.
const maxPackageSize = 32 << 20

// packageClause is the name under which a package's own name is compared.
const packageClause = "package"

// node is a group of declarations that other declarations can depend on.
type node struct {
	name   string
	aspect aspect
}

type aspect uint8

const (
	// declaration is a top-level name. For a type, it includes the members that matter to clients:
	// the exported ones, all embedded fields, and all methods of an interface.
	declaration aspect = iota
	// comparability is whether a type supports ==.
	comparability
	// unexportedMembers are all fields and methods of the package that have one unexported name.
	// They matter if an interface demands such a method, or if the value of a variable selects one.
	unexportedMembers
)

// pkgDecls holds the declarations of one version of a package, for all platforms and build tags.
type pkgDecls struct {
	path     string
	nodes    map[node][]*decl // nil if there is no importable package
	size     int              // estimated bytes in memory
	problem  string           // why some declarations may be missing
	verdicts map[string]verdict
}

func newPkgDecls(path string, files []fileDecls) *pkgDecls {
	p := &pkgDecls{path: path, verdicts: map[string]verdict{}}

	var all []*decl
	for _, f := range files {
		all = append(all, f.decls...)
		p.size += f.size
		p.problem = cmp.Or(p.problem, f.problem)
	}
	if len(all) == 0 && p.problem == "" {
		return p
	}

	// A method can be declared on an alias of its type.
	aliases := map[string]string{}
	for _, d := range all {
		if d.isAlias && len(d.uses) > 0 && d.uses[0].pkg == path {
			aliases[d.name] = d.uses[0].name
		}
	}

	p.nodes = make(map[node][]*decl, len(all)/2)
	for _, d := range all {
		n := node{name: d.name}
		switch isPlainMember := d.kind == fieldDecl || d.kind == funcDecl && d.member != ""; {
		case isPlainMember && !token.IsExported(d.member):
			n = node{d.member, unexportedMembers}
		case isPlainMember && d.kind == funcDecl:
			const maxAliases = 100
			for i := 0; i < maxAliases && aliases[n.name] != ""; i++ {
				n.name = aliases[n.name]
			}
		case d.kind == typeDecl:
			p.add(node{d.name, comparability}, d)
		}
		p.add(n, d)
	}

	// Files with constraints add nothing to the name of a package that is built everywhere.
	clauses := p.nodes[node{name: packageClause}]
	if i := slices.IndexFunc(clauses, func(d *decl) bool { return d.constraint == "" }); i >= 0 {
		p.nodes[node{name: packageClause}] = clauses[i : i+1]
	}
	return p
}

func (p *pkgDecls) add(n node, d *decl) { p.nodes[n] = append(p.nodes[n], d) }

func (p *pkgDecls) exists() bool { return p.nodes != nil }

func (p *pkgDecls) declares(name string) bool { return len(p.nodes[node{name: name}]) > 0 }

// dependencies appends the nodes whose changes also change n.
func (p *pkgDecls) dependencies(list []ref, n node) []ref {
	if n.aspect == comparability && p.verdictOn(ref{p.path, n}, 0) == neverComparable {
		return list
	}

	for _, d := range p.nodes[n] {
		if n.aspect == comparability {
			for _, h := range d.holds {
				list = append(list, h.ref)
			}
			continue
		}

		list = append(list, d.uses...)
		if d.kind == typeDecl {
			list = append(list, ref{p.path, node{d.name, comparability}})
		}
	}
	return list
}

// promoted returns the members that a type gets from the types of p that it embeds.
func (p *pkgDecls) promoted(typeName string) map[string]*decl {
	const maxTypes = 100

	members := map[string]*decl{}
	types := []string{typeName}
	for i := 0; i < len(types) && i < maxTypes; i++ {
		for _, d := range p.nodes[node{name: types[i]}] {
			if i > 0 && members[d.member] == nil {
				members[d.member] = d
			}
			if d.kind == embeddedDecl && len(d.uses) > 0 && d.uses[0].pkg == p.path {
				types = append(types, d.uses[0].name)
			}
		}
	}
	return members
}
