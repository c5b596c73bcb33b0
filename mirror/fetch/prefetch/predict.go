package prefetch

import (
	"slices"
	"strings"
	"sync"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

const (
	// maxPredictions is the maximum number of files that are predicted beyond the one that the
	// client has just requested.
	maxPredictions = 32
	// maxRunBytes bounds the memory of a Run. It is enough for about 4,000 versions, and a full Run
	// ignores further ones.
	maxRunBytes = 1 << 20

	versionBytes          = 200 // memory use per version, excluding its strings
	minMatches            = 3   // number of matching requests needed to recognize a pattern
	predictionsPerRequest = 4   // number of entries to predict per entry already requested
)

// File is one artifact of a version.
type File struct {
	Module module.Version
	Kind   artifact.Kind
}

// Run tracks the recent requests of one client, and predicts which artifacts it will request next.
//
// The go command works in phases. In each phase it walks a list of versions that its earlier
// requests have revealed:
//
//	command              first                           then                           then
//	go mod download all  go.mod files of the graph       infos of the build list        zips, in the same order
//	go mod download      go.mod files of the graph       infos of its own requirements  zips, in the same order
//	go list -m all       go.mod files of the graph       infos of the build list
//	go build             zips, each with its go.mod      infos, in the same order
//
// A request does not reveal which command sent it. So a Run works like the read-ahead of a file
// system: it predicts the next entries of a list only after the client has begun to walk that list.
// It never predicts a zip for a client that has asked for none. If a client stops partway through a
// list, at most maxPredictions predictions are wasted.
//
// A Run does no I/O and reads no clock. The zero value is ready to use, and safe for concurrent
// use.
type Run struct {
	mu       sync.Mutex // guards the fields below
	versions map[module.Version]*runVersion
	bytes    int

	// The first three lists are in the order of the client's requests.
	graph []*runVersion // versions whose go.mod was requested before their other files
	infos []*runVersion // versions whose info was requested before their zip
	zips  []*runVersion // versions whose zip was requested before their info
	build []*runVersion // the highest version of each module in the graph, sorted by path

	// listsAll is true if the client seems to be walking the whole build list. We assume so once it
	// requests the info of a dependency whose go.mod it has not loaded.
	listsAll     bool
	modsAfterZip int // number of go.mod files that were requested after their zip
}

// runVersion is the state of a module version in a Run.
type runVersion struct {
	module.Version
	requested, predicted kindSet

	loaded   bool // whether the version is in Run.graph
	selected bool // whether the version is in Run.build
	// transitive is true if the version is required through a go.mod without graph pruning. The
	// main module's go.mod need not list such a version.
	transitive bool
}

// kindSet is a set of artifact kinds.
type kindSet uint8

func (s kindSet) has(k artifact.Kind) bool { return s&(1<<k) != 0 }
func (s *kindSet) add(k artifact.Kind)     { *s |= 1 << k }

// Asked records that the client has requested f, and returns the files that it will probably
// request next, in the expected order. No file is predicted twice.
func (r *Run) Asked(f File) []File {
	r.mu.Lock()
	defer r.mu.Unlock()

	v := r.version(f.Module)
	if v == nil || v.requested.has(f.Kind) {
		return nil
	}

	v.requested.add(f.Kind)
	switch f.Kind {
	case artifact.Mod:
		return r.afterMod(v)
	case artifact.Info:
		return r.afterInfo(v)
	}
	return r.afterZip(v)
}

// afterMod handles a request for the go.mod of v. The files of v that the client requested earlier
// reveal its phase: it is building (zip), listing modules (info), or loading the graph (none).
func (r *Run) afterMod(v *runVersion) []File {
	switch {
	case v.requested.has(artifact.Zip):
		r.modsAfterZip++
	case v.requested.has(artifact.Info):
		return predictNext(r.build, v, artifact.Mod)
	default:
		v.loaded = true
		r.graph = append(r.graph, v)
		r.addToBuild(v)
	}
	return nil
}

// afterInfo predicts the infos that follow the info of v. The client requests infos in the order of
// one of three lists: the zips that it has downloaded, the whole build list, or the requirements of
// its main module.
func (r *Run) afterInfo(v *runVersion) []File {
	if v.requested.has(artifact.Zip) {
		return predictNext(r.zips, v, artifact.Info)
	}

	r.infos = append(r.infos, v)
	r.listsAll = r.listsAll || v.selected && !v.loaded
	if r.listsAll {
		return predictNext(r.build, v, artifact.Info)
	}

	roots := slices.DeleteFunc(slices.Clone(r.graph), func(v *runVersion) bool { return v.transitive || !v.selected })
	return predictNext(roots, v, artifact.Info)
}

// afterZip handles a request for the zip of v. If the client has already requested the info of v,
// it is probably "go mod download", which continues with the next zips. Otherwise it is probably
// "go build", which continues with the go.mod of v.
func (r *Run) afterZip(v *runVersion) []File {
	if v.requested.has(artifact.Info) {
		return predictNext(r.infos, v, artifact.Zip)
	}

	r.zips = append(r.zips, v)
	if r.modsAfterZip < minMatches {
		return nil
	}
	return markPredicted([]*runVersion{v}, artifact.Mod)
}

// Requires records the requirements in the go.mod of mv, and whether that file enables graph
// pruning (go.dev/ref/mod#graph-pruning). It reports whether the client is likely to load the
// requirements. A client that is listing or building modules does not: it reads only the go
// directive.
func (r *Run) Requires(mv module.Version, list []module.Version, pruned bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	parent := r.versions[mv]
	if parent == nil {
		return true
	}
	if !parent.loaded {
		isListing := r.listsAll && parent.selected
		isBuilding := r.modsAfterZip >= minMatches
		return !isListing && !isBuilding
	}

	for _, required := range list {
		if v := r.version(required); v != nil {
			v.transitive = v.transitive || parent.transitive || !pruned
			r.addToBuild(v)
		}
	}
	return true
}

// version returns the entry for mv, creating it if necessary. It returns nil if mv is new and the
// Run is full.
func (r *Run) version(mv module.Version) *runVersion {
	cost := versionBytes + len(mv.Path) + len(mv.Version)
	if v := r.versions[mv]; v != nil || r.bytes+cost > maxRunBytes {
		return v
	}

	if r.versions == nil {
		r.versions = make(map[module.Version]*runVersion)
	}
	// Clone the strings, which could otherwise keep a long request line in memory.
	mv.Path, mv.Version = strings.Clone(mv.Path), strings.Clone(mv.Version)
	r.versions[mv] = &runVersion{Version: mv}
	r.bytes += cost
	return r.versions[mv]
}

// addToBuild adds v to the build list, unless the list already contains a higher version of the
// same module.
func (r *Run) addToBuild(v *runVersion) {
	byPath := func(a, b *runVersion) int { return strings.Compare(a.Path, b.Path) }
	i, found := slices.BinarySearchFunc(r.build, v, byPath)
	switch {
	case !found:
		r.build = slices.Insert(r.build, i, v)
	case semver.Compare(v.Version.Version, r.build[i].Version.Version) > 0:
		r.build[i].selected = false
		r.build[i] = v
	default:
		return
	}
	v.selected = true
}

// predictNext returns the files of kind k that follow v in list, if the client is requesting the
// versions of list in order. That is assumed once the client has asked for three quarters of the
// entries up to v. The remaining quarter allows for reordered requests, and for files in the
// client's own cache.
func predictNext(list []*runVersion, v *runVersion, k artifact.Kind) []File {
	position := slices.Index(list, v) + 1
	asked := 0
	for _, earlier := range list[:position] {
		if earlier.requested.has(k) {
			asked++
		}
	}
	if asked < minMatches || 4*asked < 3*position {
		return nil
	}

	rest := list[position:]
	return markPredicted(rest[:min(len(rest), predictionsPerRequest*asked, maxPredictions)], k)
}

// markPredicted returns the files of kind k in list that have not been requested or predicted yet,
// and marks them as predicted.
func markPredicted(list []*runVersion, k artifact.Kind) (files []File) {
	for _, v := range list {
		if !v.requested.has(k) && !v.predicted.has(k) {
			v.predicted.add(k)
			files = append(files, File{Module: v.Version, Kind: k})
		}
	}
	return files
}
