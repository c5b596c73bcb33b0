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
	requirementBytes      = 16  // memory use per requirement
	minMatches            = 3   // number of matching requests needed to recognize a pattern
	predictionsPerRequest = 4   // number of entries to predict per entry already requested
)

// File is one artifact of a version.
type File struct {
	Module module.Version
	Kind   artifact.Kind
}

// isHostProbe reports whether f stands for a request in which the module path is only a host, such
// as github.com/@v/list. The go command sends one when it searches for the module of a package.
func (f File) isHostProbe() bool { return f.Kind == 0 }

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
//	go mod tidy          zips, each with its go.mod      go.mod files of the graph
//	go get, go install   each prefix of the package      the module's info, go.mod, zip  like go build
//
// A request does not reveal which command sent it. So a Run works like the read-ahead of a file
// system: it predicts the next entries of a list only after the client has begun to walk that list.
// If a client stops partway through a list, at most maxPredictions predictions are wasted.
//
// The client's own go.mod is unknown, but it probably lists the highest version of each module that
// its dependencies require. A Run predicts the go.mod files of these versions. They are small, and
// bring the checksum record for which a zip would otherwise wait.
//
// A Run does no I/O and reads no clock. The zero value is ready to use, and safe for concurrent
// use.
type Run struct {
	sharing sharing

	mu       sync.Mutex // guards the fields below
	versions map[module.Version]*runVersion
	bytes    int
	walk     *packageWalk // nil if the Run does not follow imports

	// The first three lists are in the order of the client's requests.
	graph []*runVersion // versions whose go.mod was requested before their other files
	infos []*runVersion // versions whose info was requested before their zip
	zips  []*runVersion // versions whose zip was requested before their info
	build []*runVersion // the highest version of each module in the graph, sorted by path

	// listsAll is true if the client seems to be walking the whole build list. We assume so once it
	// requests the info of a dependency whose go.mod it has not loaded.
	listsAll  bool
	building  bool // whether the client has requested a go.mod after its zip
	resolving bool // whether the client has searched for the module of a package
	// probedHost is the host of that package, until the module's zip is requested or predicted.
	probedHost string
}

// runVersion is the state of a module version in a Run.
type runVersion struct {
	module.Version
	requested, predicted kindSet

	read     bool // whether the go.mod has been read into the next two fields
	pruned   bool
	requires []*runVersion
	zipSize  int64 // set when a new zip has arrived, if the Run follows imports

	loaded   bool // whether the client reads the go.mod to load its module graph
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

	if f.isHostProbe() {
		r.resolving, r.probedHost = true, strings.Clone(f.Module.Path)
		return nil
	}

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
		r.building = true
	case v.requested.has(artifact.Info) && !r.resolving:
		return predictNext(r.build, v, artifact.Mod)
	case !v.requested.has(artifact.Info):
		v.loaded = true
		r.graph = append(r.graph, v)
	}
	return append(r.follow(v), r.guess()...)
}

// afterInfo predicts the infos that follow the info of v. The client requests infos in the order of
// one of three lists: the zips that it has downloaded, the whole build list, or the requirements of
// its main module.
func (r *Run) afterInfo(v *runVersion) []File {
	if v.requested.has(artifact.Zip) {
		return r.afterBuildInfo(v)
	}
	return append(r.afterListedInfo(v), r.afterResolvedInfo(v)...)
}

// afterBuildInfo predicts the infos of the zips. The go command requests most of them one at a time.
func (r *Run) afterBuildInfo(v *runVersion) []File {
	if r.building {
		return markPredicted(r.zips, artifact.Info)
	}
	return predictNext(r.zips, v, artifact.Info)
}

// afterResolvedInfo predicts the go.mod in which "go get" looks for retractions. During the search
// for a module, most infos do not exist, so [Run.Exists] predicts instead.
func (r *Run) afterResolvedInfo(v *runVersion) []File {
	if !r.resolving || r.probedHost != "" {
		return nil
	}
	return markPredicted([]*runVersion{v}, artifact.Mod)
}

func (r *Run) afterListedInfo(v *runVersion) []File {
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
	r.probedHost = ""
	if v.requested.has(artifact.Info) {
		return predictNext(r.infos, v, artifact.Zip)
	}

	r.zips = append(r.zips, v)
	r.explainZip(v)
	return append(r.follow(v), r.guess()...)
}

// needs reports whether the arrival of f may lead to predictions.
func (r *Run) needs(f File) bool {
	r.mu.Lock()
	defer r.mu.Unlock()

	v := r.versions[f.Module]
	if v == nil || !(v.requested | v.predicted).has(f.Kind) {
		return false
	}

	switch f.Kind {
	case artifact.Mod:
		return !v.read
	case artifact.Info:
		return r.probedHost != ""
	}
	return r.walk != nil && len(r.walk.needed) > 0 && v.zipSize == 0
}

// Exists records that the info of mv has been found. If the client is searching for a package, it
// will load that version, so Exists predicts its other files.
func (r *Run) Exists(mv module.Version) []File {
	r.mu.Lock()
	defer r.mu.Unlock()

	v := r.versions[mv]
	if v == nil || !strings.HasPrefix(mv.Path, r.probedHost+"/") {
		return nil
	}

	r.probedHost = ""
	v.loaded = true
	if r.walk != nil {
		r.walk.scope = max(r.walk.scope, scopeTags)
		r.needPackage(v.Path, scopeBuild)
	}

	found := []*runVersion{v}
	return append(markPredicted(found, artifact.Zip), markPredicted(found, artifact.Mod)...)
}

// Requires records the requirements in the go.mod of mv, and whether that file enables graph
// pruning (go.dev/ref/mod#graph-pruning). It returns the go.mod files that will probably follow.
func (r *Run) Requires(mv module.Version, list []module.Version, pruned bool) []File {
	r.mu.Lock()
	defer r.mu.Unlock()

	parent := r.versions[mv]
	if parent == nil || parent.read {
		return nil
	}
	if !parent.isUsed() && r.bytes > maxRunBytes/2 {
		return nil // leave room for the versions that the client does use
	}

	parent.read, parent.pruned = true, pruned
	for _, required := range list {
		if v := r.version(required); v != nil && r.bytes < maxRunBytes {
			parent.requires = append(parent.requires, v)
			r.bytes += requirementBytes
		}
	}
	return append(r.follow(parent), r.guess()...)
}

// isUsed reports whether the client loads the graph below v, or builds packages of v. A client that
// lists modules does neither: it reads only the go directive.
func (v *runVersion) isUsed() bool {
	isBuilt := (v.requested | v.predicted).has(artifact.Zip) && !v.requested.has(artifact.Info)
	return v.loaded || v.transitive || isBuilt
}

// follow adds a used version and its requirements to the build list. It returns the go.mod files
// that the client must load: all that can be reached through a go.mod without graph pruning.
func (r *Run) follow(parent *runVersion) (files []File) {
	if !parent.isUsed() {
		return nil
	}

	r.addToBuild(parent)
	loadsAll := parent.transitive || parent.loaded && !parent.pruned
	for _, v := range parent.requires {
		r.addToBuild(v)
		if loadsAll && !v.transitive {
			v.transitive = true
			files = append(files, markPredicted([]*runVersion{v}, artifact.Mod)...)
			files = append(files, r.follow(v)...)
		}
	}
	return files
}

// guess predicts imported zips and the go.mod files of the build list, once the client behaves like
// a go command.
func (r *Run) guess() []File {
	// Zips alone do not count, because scanners and other mirrors request only zips.
	loadsPackages := r.building || r.resolving
	if !loadsPackages && len(r.graph) < minMatches {
		return nil
	}
	return append(r.guessZips(), markPredicted(r.build, artifact.Mod)...)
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

func (r *Run) findInBuild(path string) (i int, found bool) {
	return slices.BinarySearchFunc(r.build, path, func(v *runVersion, path string) int {
		return strings.Compare(v.Path, path)
	})
}

// addToBuild adds v to the build list, unless the list already contains a higher version of the
// same module.
func (r *Run) addToBuild(v *runVersion) {
	i, found := r.findInBuild(v.Path)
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
