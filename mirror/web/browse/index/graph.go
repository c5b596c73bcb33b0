package index

import (
	"slices"

	"modmirror/mirror/artifact/gomod"
)

const (
	maxGraphBytes = 64 << 20  // memory limit for requirements, applied separately to public and private modules
	maxFileBytes  = 256 << 10 // memory limit for the requirements of one go.mod
)

// graph is the reverse dependency graph of all stored versions. Each require line of a go.mod is an
// edge, filed under the required path. For example, if app@v1.0.0 requires lib v1.2.0, then
// requirers["lib"] contains an edge from app@v1.0.0 with the required version v1.2.0. An edge
// stores both versions as indexes to save memory.
type graph struct {
	requirers   map[string]*requirers // maps a module path to the versions that require it
	required    []string              // interned version strings from require lines
	requiredIDs map[string]uint32
	votes       map[*entry]vote // each private module's requirements, used to rank search results

	publicBytes, privateBytes int
	missingGoMods             []missingGoMod    // go.mod files that have not reached this node yet
	onlyZip                   map[*version]bool // the versions whose zip is stored without their go.mod
	skipped                   []*version        // versions whose go.mod exceeds a limit
}

// edge is one require line in a go.mod.
type edge struct {
	from uint32 // the requiring version, as an index into state.versions
	// required encodes the required version. The lowest bit is set for an indirect requirement, and
	// the remaining bits are an index into graph.required.
	required uint32
}

const indirectBit = 1

func (e edge) requiredID() uint32 { return e.required >> 1 }
func (e edge) isIndirect() bool   { return e.required&indirectBit != 0 }

// addEdges adds the requirements of a version. If they exceed a limit, it adds none and returns
// false.
func (g *graph) addEdges(from uint32, private bool, f *gomod.File) bool {
	used := &g.publicBytes
	if private {
		used = &g.privateBytes
	}

	// Estimate the memory that the edges and any new map entries take.
	const edgeBytes, newPathBytes, newVersionBytes = 10, 80, 56
	cost := 0
	for _, mv := range f.Require {
		cost += edgeBytes
		if g.requirers[mv.Path] == nil {
			cost += newPathBytes + len(mv.Path)
		}
		if _, ok := g.requiredIDs[mv.Version]; !ok {
			cost += newVersionBytes + len(mv.Version)
		}
	}
	if cost > min(maxFileBytes, maxGraphBytes-*used) {
		return false
	}
	*used += cost

	for i, mv := range f.Require {
		id, ok := g.requiredIDs[mv.Version]
		if !ok {
			id = uint32(len(g.required))
			g.requiredIDs[mv.Version] = id
			g.required = append(g.required, mv.Version)
		}

		required := id << 1
		if f.Indirect[i] {
			required |= indirectBit
		}

		list := g.requirers[mv.Path]
		if list == nil {
			list = new(requirers)
			g.requirers[mv.Path] = list
		}
		list.edges = append(list.edges, edge{from: from, required: required})
	}
	return true
}

// compact releases the unused capacity of the edge slices.
func (g *graph) compact() {
	for _, list := range g.requirers {
		list.edges = slices.Clone(list.edges)
	}
}
