package offer

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"golang.org/x/mod/semver"

	"modmirror/mirror/guard"
)

// eagerAgeLookups is how many of a list's newest versions have their age looked up in advance.
const eagerAgeLookups = 8

// findTooYoung returns the set of versions to hide because they have not reached the minimum age.
// The input must be sorted with the most preferred version first.
//
// Finding a version's age takes a checksum database lookup, and some modules have thousands of
// versions. Only the versions that the go command might pick are therefore looked up. The search
// goes from the newest version down to the first allowed one. It does so in each major version, and
// in each minor version that has a stored zip. Any other version that is too young stays in the
// list, and is refused when it is requested.
func (c *choice) findTooYoung(ctx context.Context, versions []string) map[string]bool {
	// The keys of these two sets are series of versions, such as "v1" or "v1.2".
	hasAllowed := map[string]bool{} // the search has found an allowed version in the series
	hasStored := map[string]bool{}  // a zip of the minor series is stored
	for _, v := range c.stored {
		hasStored[semver.MajorMinor(c.release(v))] = true
	}

	young := map[string]bool{}
	var (
		lastRelease    string
		hidden         bool // whether lastRelease is hidden
		highestAllowed string
		releasesSeen   int
	)
	for _, v := range versions {
		// Decide once per release, because a Go toolchain release has one module version per
		// platform, and these are allowed or refused together.
		if release := c.release(v); release != lastRelease {
			major, minor := semver.Major(release), semver.MajorMinor(release)
			isHighest := semver.Compare(release, highestAllowed) > 0
			isPatchCandidate := hasStored[minor] && !hasAllowed[minor]
			mayBePicked := !hasAllowed[major] || isPatchCandidate || isHighest
			isRecent := releasesSeen < eagerAgeLookups
			isToolchain := release != v

			// lookUpAges skips toolchains, so the recent ones still need their lookup.
			if mayBePicked || isRecent && isToolchain {
				hidden = c.checkVersion(ctx, v) != nil
			} else {
				// The go command will not pick this version, so do not look up its age. A failed
				// lookup for an older tag must not make the whole list fail.
				hidden = isRecent && guard.IsRefusal(c.checkLocally(ctx, v))
			}

			if !hidden {
				hasAllowed[major], hasAllowed[minor] = true, true
				if isHighest {
					highestAllowed = release
				}
			}
			lastRelease = release
			releasesSeen++
		}

		if hidden {
			young[v] = true
		}
	}

	// The minimum age does not apply to a version whose zip is already stored.
	for _, v := range c.stored {
		delete(young, v)
	}
	return young
}

// lookUpAges looks up the ages of the versions concurrently, so that the guard has them cached. It
// ignores errors, because checkVersion encounters and reports them later.
func (c *choice) lookUpAges(ctx context.Context, versions []string) {
	var g sync.WaitGroup
	for _, v := range versions {
		if !c.cachedOnly && c.release(v) == v && errors.Is(c.checkLocally(ctx, v), guard.ErrAgeUnknown) {
			g.Go(func() { _ = c.checkWithLookup(c.lookupCtx, v) })
		}
	}
	g.Wait()
}

// checkVersion returns nil if a version may be offered. If the decision needs the version's age, it
// looks the age up, unless the request is cached-only or an earlier lookup has failed.
func (c *choice) checkVersion(ctx context.Context, version string) error {
	err := c.checkLocally(ctx, version)
	if errors.Is(err, guard.ErrAgeUnknown) && !c.cachedOnly && c.lookupErr == nil {
		err = c.checkWithLookup(c.lookupCtx, version)
	}
	if err != nil && !guard.IsRefusal(err) && !errors.Is(err, guard.ErrAgeUnknown) {
		c.lookupErr = cmp.Or(c.lookupErr, err)
	}
	return err
}
