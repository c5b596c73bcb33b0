package choose

import "golang.org/x/mod/semver"

// EagerLookups is how many of a list's newest versions are looked up together.
const EagerLookups = 8

// findTooYoung returns the set of versions to hide because they have not reached the minimum age.
// The input must be sorted with the most preferred version first.
//
// Finding a version's age takes a checksum database lookup, and some modules have thousands of
// versions. Only the versions that the go command might pick are therefore looked up. The search
// goes from the newest version down to the first allowed one. It does so in each major version, and
// in each minor version that has a stored zip. Any other version that is too young stays in the
// list, and is refused when it is requested.
func (j *judge) findTooYoung(versions []string) map[string]bool {
	// The keys of these two sets are series of versions, such as "v1" or "v1.2".
	hasAllowed := map[string]bool{} // the search has found an allowed version in the series
	hasStored := map[string]bool{}  // a zip of the minor series is stored
	for _, v := range j.held {
		hasStored[semver.MajorMinor(j.release(v))] = true
	}

	young := map[string]bool{}
	var (
		lastRelease    string
		hidden         bool // whether lastRelease is hidden
		highestAllowed string
		releasesSeen   int
	)
	for i, v := range versions {
		if j.isBlocked() {
			return nil
		}

		// Decide once per release, because a Go toolchain release has one module version per
		// platform, and these are allowed or refused together.
		if release := j.release(v); release != lastRelease {
			major, minor := semver.Major(release), semver.MajorMinor(release)
			isHighest := semver.Compare(release, highestAllowed) > 0
			isPatchCandidate := hasStored[minor] && !hasAllowed[minor]
			mayBePicked := !hasAllowed[major] || isPatchCandidate || isHighest
			isRecent := releasesSeen < EagerLookups
			isToolchain := release != v

			// Each need costs a call of Choose, so the checks come in batches that grow with the search.
			if _, isChecked := j.rules.Checks[v]; !isChecked && (mayBePicked || isRecent) {
				j.requireChecks(versions[i:min(len(versions), 4*i+EagerLookups)])
			}

			// lookUpAges skips toolchains, so the recent ones still need their lookup.
			if mayBePicked || isRecent && isToolchain {
				hidden = j.checkWithAge(v).Err != nil
			} else {
				// The go command will not pick this version, so do not look up its age. A failed
				// lookup for an older tag must not make the whole list fail.
				hidden = isRecent && j.check(v).IsRefusal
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
	for _, v := range j.held {
		delete(young, v)
	}
	return young
}

// lookUpAges has the ages of the newest versions looked up together. The input must be sorted newest
// first. A failure counts only when [judge.checkWithAge] meets it again.
func (j *judge) lookUpAges(versions []string) {
	versions = versions[:min(len(versions), EagerLookups)]
	j.requireChecks(versions)
	if j.cachedOnly {
		return
	}

	unknown := filter(versions, func(v string) bool { return j.release(v) == v && j.check(v).LacksAge })
	requireAll(j.chooser, j.rules.TriedAges, unknown, j.lookup(NeedAges))
}

// checkWithAge returns the verdict on a version. If that needs the version's age, it has the age looked
// up, unless an earlier lookup has failed.
func (j *judge) checkWithAge(version string) Verdict {
	verdict := j.check(version)
	if verdict.LacksAge && !j.cachedOnly && j.lookupErr == nil {
		verdict = partOf(j.chooser, j.rules.Lookups, version, j.lookup(NeedLookup))
	}

	if !verdict.IsRefusal && !verdict.LacksAge {
		j.noteLookup(verdict.Err)
	}
	return verdict
}
