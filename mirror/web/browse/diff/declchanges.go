package diff

import (
	"cmp"
	"context"
	"go/doc"
	"go/token"
	"slices"
)

// change is a difference between two versions of a declaration. Either may be nil.
type change struct {
	from, to *decl
	note     string
}

// compareDecls returns the changes of each node. It stops early if ctx is done.
func compareDecls(ctx context.Context, from, to *pkgDecls) map[node][]change {
	changes := map[node][]change{}
	compare := func(n node) {
		if list := compareNode(from, to, n); len(list) > 0 {
			changes[n] = list
		}
	}

	for n, old := range from.nodes {
		if !slices.EqualFunc(old, to.nodes[n], isUnchanged) && ctx.Err() == nil {
			compare(n)
		}
	}
	for n := range to.nodes {
		if from.nodes[n] == nil && ctx.Err() == nil {
			compare(n)
		}
	}

	addLostConversions(changes, from, to)
	return changes
}

// addLostConversions adds a change if two exported structs had the same fields, and now differ in
// unexported ones. Clients can then no longer convert one to the other.
func addLostConversions(changes map[node][]change, from, to *pkgDecls) {
	alike := map[uint64][]change{} // by the old fields
	for n, old := range from.nodes {
		if n.aspect == comparability && isVisible(n) && old[0].fields != 0 && len(to.nodes[n]) > 0 {
			alike[old[0].fields] = append(alike[old[0].fields], change{from: old[0], to: to.nodes[n][0]})
		}
	}

	for _, group := range alike {
		if !slices.ContainsFunc(group, func(c change) bool { return c.to.fields != group[0].to.fields }) {
			continue
		}

		for _, c := range group {
			if n := (node{name: c.to.name}); c.to.fields != c.from.fields && changes[n] == nil {
				c.note = "It can no longer be converted to a struct that had the same fields."
				changes[n] = []change{c}
			}
		}
	}
}

func isUnchanged(a, b *decl) bool {
	return a.variant() == b.variant() && a.fieldOrder == b.fieldOrder && slices.Equal(a.holds, b.holds)
}

// variant identifies one of a name's declarations, of which each platform can have its own.
type variant struct {
	name, member, constraint string
	kind                     declKind
	shape                    uint64
}

func (d *decl) variant() variant { return variant{d.name, d.member, d.constraint, d.kind, d.shape} }

func compareNode(from, to *pkgDecls, n node) []change {
	switch n.aspect {
	case comparability:
		return compareComparability(from, to, n)

	case unexportedMembers:
		// The members of a type that was added or removed change no other type.
		return slices.DeleteFunc(compareVariants(from.nodes[n], to.nodes[n]), func(c change) bool {
			return !from.declares(c.decl().name) || !to.declares(c.decl().name)
		})
	}

	// If an unexported name comes or goes, its users change too, unless it shadows a predeclared
	// one.
	isInBoth := from.declares(n.name) && to.declares(n.name)
	if !isInBoth && !token.IsExported(n.name) && !doc.IsPredeclared(n.name) {
		return nil
	}

	changes := compareVariants(from.nodes[n], to.nodes[n])
	if isInBoth {
		changes = explainRemovedMembers(changes, to, n.name)
		changes = appendFieldOrder(changes, from.nodes[n], to.nodes[n])
	}
	return changes
}

// decl returns the new declaration, or the old one if it was removed.
func (c change) decl() *decl { return cmp.Or(c.to, c.from) }

// compareVariants returns at most one change for each name.
func compareVariants(from, to []*decl) (changes []change) {
	gone, added := variantsMissingIn(to, from), variantsMissingIn(from, to)

	for name, d := range gone {
		changes = append(changes, change{from: d, to: added[name]})
	}
	for name, d := range added {
		if gone[name] == nil {
			changes = append(changes, change{to: d})
		}
	}
	return changes
}

// variantsMissingIn returns, for each name, the first of the wanted declarations that have lacks.
func variantsMissingIn(have, wanted []*decl) map[string]*decl {
	present := make(map[variant]bool, len(have))
	for _, d := range have {
		present[d.variant()] = true
	}

	missing := map[string]*decl{}
	for _, d := range wanted {
		everywhere := d.variant()
		everywhere.constraint = ""
		if !present[d.variant()] && !present[everywhere] && missing[d.fullName()] == nil {
			missing[d.fullName()] = d
		}
	}
	return missing
}

// explainRemovedMembers corrects the changes of a type whose members have moved to another type. A
// promoted member still counts as changed, because it can have another receiver, and a literal may
// be unable to set it.
func explainRemovedMembers(changes []change, to *pkgDecls, typeName string) []change {
	isRemoved := func(c change) bool { return c.to == nil && c.from.member != "" }
	if !slices.ContainsFunc(changes, isRemoved) {
		return changes
	}

	for i, c := range changes {
		if c.from != nil && c.to != nil && c.to.isAlias && !c.from.isAlias {
			changes[i].note = "It is now an alias. Its members are not compared."
			return slices.DeleteFunc(changes, isRemoved)
		}
	}

	promoted := to.promoted(typeName)
	for i, c := range changes {
		if isRemoved(c) && promoted[c.from.member] != nil {
			changes[i].to = promoted[c.from.member]
			changes[i].note = "It now comes from an embedded type."
		}
	}
	return changes
}

// appendFieldOrder adds a change if a struct's literals without keys break, and no listed field is
// the reason.
func appendFieldOrder(changes []change, from, to []*decl) []change {
	const closed = "It now has unexported fields, so literals without keys no longer compile."

	types := map[string]*decl{} // by constraint
	for _, d := range to {
		if d.kind == typeDecl {
			types[d.constraint] = d
		}
	}

	for _, old := range from {
		d := types[old.constraint]
		if d == nil {
			d = types[""]
		}

		switch {
		case old.fieldOrder == 0 || d == nil || d.shape != old.shape || d.fieldOrder == old.fieldOrder:
		case d.fieldOrder == 0:
			return append(changes, change{from: old, to: d, note: closed})
		case len(changes) == 0:
			return append(changes, change{from: old, to: d, note: "Its fields have another order."})
		}
	}
	return changes
}
