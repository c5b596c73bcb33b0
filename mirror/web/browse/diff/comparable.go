package diff

import (
	"go/ast"
	"go/doc"
	"slices"
	"strconv"
	"strings"
)

// Clients cannot name an unexported field, but they notice if it makes its struct incomparable: ==
// and a map with such keys no longer compile.

// held is a type that another one contains by value.
type held struct {
	ref // its aspect is comparability
	// argumentOf is set for a type argument, which the generic type may or may not hold by value.
	argumentOf string
}

// incomparable stands for any slice, map or function type.
var incomparable = ref{node: node{"func", comparability}}

// comparableTypes are the usual fields from the standard library. Other types of other packages
// count as unknown.
var comparableTypes = strings.Fields(`context.Context io.Reader io.Writer sync.Mutex sync.Once sync.RWMutex
	sync.WaitGroup sync/atomic.Bool sync/atomic.Int32 sync/atomic.Int64 sync/atomic.Uint32 sync/atomic.Uint64
	sync/atomic.Value time.Duration time.Time`)

// heldBy returns the types that decide whether x is comparable.
func (s *shaper) heldBy(x ast.Expr) []held { return s.appendHeld(nil, x, "") }

func (s *shaper) appendHeld(list []held, x ast.Expr, argumentOf string) []held {
	x, args := splitInstance(x)
	for i, arg := range args {
		list = s.appendHeld(list, arg, typeName(x)+" "+strconv.Itoa(i))
	}

	switch x := x.(type) {
	case *ast.MapType, *ast.FuncType:
		return append(list, held{incomparable, argumentOf})
	case *ast.ArrayType:
		if x.Len == nil {
			return append(list, held{incomparable, argumentOf})
		}
		return s.appendHeld(list, x.Elt, argumentOf)
	case *ast.StructType:
		for _, f := range x.Fields.List {
			list = s.appendHeld(list, f.Type, argumentOf)
		}
		return list
	case *ast.Ident:
		if position, ok := s.params[x.Name]; ok {
			return append(list, held{ref{node: node{strconv.Itoa(position), comparability}}, argumentOf})
		}
	}

	for _, r := range s.resolve(x) {
		r.aspect = comparability
		list = append(list, held{r, argumentOf})
	}
	return list
}

// verdict says whether a type is comparable.
type verdict uint8

const (
	unknown verdict = iota
	alwaysComparable
	neverComparable
)

// maxHeldDepth bounds the recursion through types that hold each other.
const maxHeldDepth = 100

// verdictOn says whether a type is comparable, as far as the declarations of p show.
func (p *pkgDecls) verdictOn(r ref, depth int) verdict {
	switch {
	case r == incomparable:
		return neverComparable
	case r.pkg != p.path && slices.Contains(comparableTypes, r.pkg+"."+r.name):
		return alwaysComparable
	case r.pkg != p.path || depth == maxHeldDepth:
		return unknown
	}

	if v, ok := p.verdicts[r.name]; ok {
		return v
	}
	p.verdicts[r.name] = unknown // in case the type holds itself

	var v verdict
	variants := p.nodes[r.node]
	if len(variants) == 0 && doc.IsPredeclared(r.name) {
		v = alwaysComparable
	}
	for i, d := range variants {
		own := p.verdictOnVariant(d, depth)
		if i > 0 && own != v {
			return unknown
		}
		v = own
	}

	p.verdicts[r.name] = v
	return v
}

// verdictOnVariant is like verdictOn, for the declaration in one file.
func (p *pkgDecls) verdictOnVariant(d *decl, depth int) verdict {
	result := alwaysComparable
	for _, h := range d.holds {
		v := p.verdictOn(h.ref, depth+1)
		if v == neverComparable && h.argumentOf == "" {
			return v
		}
		if v != alwaysComparable {
			result = unknown
		}
	}
	return result
}

// compareComparability returns a change if a type was perhaps comparable, and now holds another
// type that perhaps is not. A change inside a type that it already held is a change of that type's
// node.
func compareComparability(from, to *pkgDecls, n node) []change {
	if len(from.nodes[n]) == 0 || from.verdictOn(ref{from.path, n}, 0) == neverComparable {
		return nil
	}

	type heldIn struct {
		held
		constraint string
	}
	before := map[heldIn]bool{}
	for _, d := range from.nodes[n] {
		for _, h := range d.holds {
			before[heldIn{h, d.constraint}] = true
		}
	}

	for _, d := range to.nodes[n] {
		for _, h := range d.holds {
			if !before[heldIn{h, d.constraint}] && to.verdictOn(h.ref, 0) != alwaysComparable {
				return []change{{from: from.nodes[n][0], to: d, note: "It may no longer be comparable."}}
			}
		}
	}
	return nil
}
