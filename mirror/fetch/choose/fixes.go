package choose

import (
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/modquery"
)

// lookUpFixes has the caller learn whether the exempt fixes among the versions are ready. That decides
// whether they are offered, and whether the versions that they fix are refused. If a fix turns out to
// wait, the older fixes that it would replace become candidates in the next call.
//
// A fix whose lookup fails counts as ready, as it does for the refusal of the vulnerable version.
func (j *judge) lookUpFixes(versions []string) {
	if j.cachedOnly || j.isBlocked() {
		return
	}

	fixes := filter(versions, func(v string) bool { return j.ruling(v).IsExemptFix && j.release(v) == v })
	slices.SortFunc(fixes, func(a, b string) int { return modquery.CompareLatest(b, a) }) // newest first
	requireAll(j.chooser, j.rules.TriedFixes, j.fixesToPick(fixes), j.lookup(NeedFixes))
}

// fixesToPick returns the fixes that the go command may pick: the newest ones, and the newest of each
// minor version that has a stored zip. The input must be sorted newest first.
func (j *judge) fixesToPick(fixes []string) (picked []string) {
	hasStored := map[string]bool{} // by minor version
	if len(fixes) > EagerLookups {
		for _, v := range j.facts().Tagged(j.set(Held)) { // j.held lacks the vulnerable ones
			hasStored[semver.MajorMinor(v)] = true
		}
	}

	hasPick := map[string]bool{} // by minor version
	for _, v := range fixes {
		minor := semver.MajorMinor(v)
		mayBePicked := len(picked) < EagerLookups || hasStored[minor] && !hasPick[minor]
		if ruling := j.ruling(v); mayBePicked && !ruling.IsWaitingFix && !ruling.IsDenied {
			picked = append(picked, v)
			hasPick[minor] = true
		}
	}
	return picked
}
