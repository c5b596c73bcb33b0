package prefetch

import (
	"maps"
	"path"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// A go command that loads packages finds its zips import by import, a few at a time. A Run follows
// the imports ahead of it. It starts at the root package of each zip that no known import explains,
// and assumes the versions of its build list.
//
// Both assumptions can be wrong, and zips are large. So a Run stops guessing while the guessed zips
// that the client has not requested exceed both minGuessBytes and a tenth of the requested ones.

const (
	minGuessBytes = 2 << 20
	maxGuesses    = 12  // guessed zips whose size is not known yet
	maxPasses     = 512 // how often a Run reads a zip
	// scopeMatches is how many requests must fit only a wider scope before a Run assumes that scope.
	scopeMatches = 2
)

// packageWalk is the part of a Run that follows imports.
type packageWalk struct {
	needed, unread packageScopes
	scope          scope               // the assumed scope of the client's command
	matches        [scopeTests + 1]int // requested zips, by the lowest scope that explains them
	guessed        []*runVersion
	passes         int
}

func newPackageWalk() *packageWalk {
	return &packageWalk{needed: packageScopes{}, unread: packageScopes{}}
}

// isOftenUpgraded reports whether programs tend to use a newer version of a module than their
// dependencies require. These modules are also large, so their zips are never guessed.
func isOftenUpgraded(path string) bool {
	return strings.HasPrefix(path, "golang.org/x/") || strings.HasPrefix(path, "google.golang.org/")
}

// providerOf returns the version in the build list that probably contains a package, or nil.
func (r *Run) providerOf(importPath string) *runVersion {
	for prefix := importPath; prefix != "."; prefix = path.Dir(prefix) {
		if i, found := r.findInBuild(prefix); found {
			return r.build[i]
		}
	}
	return nil
}

func (r *Run) needPackage(importPath string, s scope) {
	if r.bytes < maxRunBytes/2 && !isOftenUpgraded(importPath) && r.walk.needed.lower(importPath, s) {
		r.walk.unread[importPath] = s
		r.bytes += versionBytes + len(importPath)
	}
}

// explainZip learns from the client's request for a zip of the build list.
func (r *Run) explainZip(v *runVersion) {
	w := r.walk
	if w == nil {
		return
	}

	var scopes []scope
	for importPath, s := range w.needed {
		if strings.HasPrefix(importPath+"/", v.Path+"/") {
			scopes = append(scopes, s)
		}
	}
	if len(scopes) == 0 {
		r.needPackage(v.Path, scopeBuild)
		return
	}

	s := slices.Min(scopes)
	w.matches[s]++
	if w.matches[s] >= scopeMatches {
		w.scope = max(w.scope, s)
	}
}

// zipArrived records that this node has the zip of mv, and returns further guesses.
func (r *Run) zipArrived(mv module.Version, size int64) []File {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.versions[mv].zipSize = size
	return r.guessZips()
}

// nextPackages returns unread packages of one zip that has arrived, or nil.
func (r *Run) nextPackages() (mv module.Version, packages packageScopes) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.walk == nil || r.walk.passes == maxPasses {
		return mv, nil
	}

	for importPath, s := range r.walk.unread {
		v := r.providerOf(importPath)
		isReadable := v != nil && v.zipSize > 0 && v.zipSize <= maxScannedZip
		if !isReadable || s > r.walk.scope {
			continue
		}

		if packages == nil {
			mv, packages = v.Version, packageScopes{}
			r.walk.passes++
		}
		if v.Version == mv {
			packages[importPath] = s
			delete(r.walk.unread, importPath)
		}
	}
	return mv, packages
}

// addImports records what the packages from nextPackages import, and returns further guesses.
func (r *Run) addImports(imports packageScopes) []File {
	r.mu.Lock()
	defer r.mu.Unlock()

	for importPath, s := range imports {
		r.needPackage(importPath, s)
	}
	return r.guessZips()
}

// guessZips predicts the zips of the packages that are needed and unread.
func (r *Run) guessZips() (files []File) {
	if r.walk == nil {
		return nil
	}

	room := r.roomForGuesses()
	for _, importPath := range slices.Sorted(maps.Keys(r.walk.unread)) {
		v := r.providerOf(importPath)
		if v == nil || r.walk.unread[importPath] > r.walk.scope || room <= 0 {
			continue
		}

		if zip := markPredicted([]*runVersion{v}, artifact.Zip); zip != nil {
			room--
			r.walk.guessed = append(r.walk.guessed, v)
			files = slices.Concat(files, zip, r.follow(v))
		}
	}
	return files
}

// roomForGuesses returns how many more zips may be guessed now.
func (r *Run) roomForGuesses() int {
	var used, unused int64
	for _, v := range r.zips {
		used += v.zipSize
	}

	room := maxGuesses
	for _, v := range r.walk.guessed {
		switch {
		case v.requested.has(artifact.Zip):
		case v.zipSize == 0:
			room--
		default:
			unused += v.zipSize
		}
	}

	if unused > max(minGuessBytes, used/10) {
		return 0
	}
	return room
}
