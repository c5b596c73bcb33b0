// Package modfacts holds the facts about a private module that its last list cannot show.
//
// An author withdraws a version, such as a mistyped v1.90.0, by deleting its tag. The version then
// leaves lists and @latest, and stays downloadable. The last list cannot show that, because it also
// lacks the versions that were released after it, and those that were imported.
//
// The go command takes a package from the longest module path that has a version. So a stored version
// of M/util, from a branch or from before util was merged back, would hide the package in M. Only
// git's 404 for @latest shows that, and the fact must outlast an outage of the git host.
//
// A git host, a primary mirror, a follower's source, a bundle and a restore each bring [News].
// [Facts.After] is the only rule that changes facts. The catalog applies it to log entries, so a
// change of its result needs a new feature level.
package modfacts

import (
	"errors"
	"fmt"
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// Facts are what a mirror has learned about one module path. All versions are sorted.
type Facts struct {
	// FromGit has the versions that a tag has delivered. It may be long, so the catalog reads only
	// those that its caller names.
	FromGit []string
	// Untagged has the versions whose tag is gone. At a follower, it also has those that the source
	// omits as retracted: both stay out of lists until the source lists them again.
	Untagged []string
	Place    Place
	// HasNotes is true once Untagged or Place has changed. Lists then keep their [artifact.ListNotes],
	// even if these are empty, so that an incremental export carries their end too.
	HasNotes bool
}

// News is what one response of a source says about a module. All versions are sorted.
type News struct {
	Path     string
	Fetched  []string // new versions that a tag has delivered
	Missing  []string // stored versions that the git host does not list
	Untagged []string // versions that another mirror's notes name
	Listed   []string // versions that the source lists
	Place    *Place   // nil if the response does not show it
}

// MaxUntagged limits the list of a module's deleted tags, in bytes. The lowest versions leave it first.
const MaxUntagged = 256 << 10

// After returns the facts that hold after the news.
//
// Only a version that a tag has delivered can lose that tag. An imported version may have the same
// info, although its tag is long gone. Only the return of its own tag undoes the loss.
func (f Facts) After(n News) Facts {
	next := f
	next.FromGit = union(f.FromGit, n.Fetched)

	neverTagged := without(n.Missing, next.FromGit)
	untagged := union(f.Untagged, n.Untagged, without(n.Missing, neverTagged))
	next.Untagged = artifact.HighestThatFit(without(untagged, n.Listed), MaxUntagged)

	if n.Place != nil {
		next.Place = *n.Place
	}

	next.HasNotes = f.HasNotes || next.Place != f.Place || !slices.Equal(next.Untagged, f.Untagged)
	return next
}

// ChangeBy returns the shortest news that has the same effect on f as n. It has no Missing.
func (f Facts) ChangeBy(n News) News {
	next := f.After(n)
	change := News{
		Path:     n.Path,
		Fetched:  without(next.FromGit, f.FromGit),
		Untagged: without(next.Untagged, f.Untagged),
		Listed:   without(f.Untagged, next.Untagged),
	}
	if next.Place != f.Place {
		change.Place = &next.Place
	}
	return change
}

// IsUntagged reports whether the tag of a version is gone.
func (f Facts) IsUntagged(version string) bool { return contains(f.Untagged, version) }

// Tagged returns a new slice of the versions whose tag is not gone. They may be in any order.
func (f Facts) Tagged(versions []string) []string { return without(versions, f.Untagged) }

// Notes returns the facts in the form that other mirrors get.
func (f Facts) Notes() artifact.ListNotes {
	return artifact.ListNotes{Untagged: f.Untagged, IsPackage: f.Place != Module}
}

// About returns the versions for which [Facts.After] needs to know whether they are in FromGit.
func (n News) About() []string { return union(n.Fetched, n.Missing) }

// ChangesLists reports whether the result of [Facts.ChangeBy] changes a list or @latest.
func (n News) ChangesLists() bool { return len(n.Untagged)+len(n.Listed) > 0 || n.Place != nil }

// IsEmpty reports whether the result of [Facts.ChangeBy] changes nothing.
func (n News) IsEmpty() bool { return len(n.Fetched) == 0 && !n.ChangesLists() }

// Place says what a module's path is on the default branch of its repository. The catalog stores
// these numbers.
type Place uint8

// The places of a path.
const (
	Module           Place = iota
	Package                // a package of its parent module
	PackageElsewhere       // the same, in another repository than the path suggests
)

// PlaceOf returns the place that a 404 for a list or @latest states. For other errors, it is Module.
func PlaceOf(err error) Place {
	switch {
	case !artifact.IsAbsent(err) || !errors.Is(err, artifact.ErrPackageOfParent):
		return Module
	case artifact.IsAbsentElsewhere(err):
		return PackageElsewhere
	}
	return Package
}

// ParsePlace is the inverse of [Place.Codes].
func ParsePlace(codes string) Place { return PlaceOf(artifact.Absence{Codes: codes}) }

// Codes returns the error codes that state p to another node or mirror. They are empty for Module.
func (p Place) Codes() string {
	switch p {
	case Package:
		return artifact.CodesOf(artifact.ErrPackageOfParent)
	case PackageElsewhere:
		return artifact.CodesOf(errors.Join(artifact.ErrPackageOfParent, artifact.ErrAbsentElsewhere))
	}
	return ""
}

// NotFound returns the 404 for the @latest of a path that is a package, or nil for a module.
func (p Place) NotFound(path string) error {
	if p == Module {
		return nil
	}
	return artifact.Absence{Text: fmt.Sprintf("%s: %v", path, artifact.ErrPackageOfParent), Codes: p.Codes()}
}

func contains(sorted []string, version string) bool {
	_, found := slices.BinarySearchFunc(sorted, version, semver.Compare)
	return found
}

func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	artifact.SortVersions(all)
	return slices.Compact(all)
}

func without(versions, sorted []string) (kept []string) {
	for _, v := range versions {
		if !contains(sorted, v) {
			kept = append(kept, v)
		}
	}
	return kept
}
