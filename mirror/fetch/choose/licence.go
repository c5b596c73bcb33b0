package choose

import (
	"cmp"
	"slices"
	"sort"

	"golang.org/x/mod/semver"
)

// withoutRelicensed omits versions from kept until the go command would select one whose licence is
// known to be allowed. all also has the refused versions.
//
// A licence is known only from the zip, so this has zips fetched. It does so only if some version has a
// refused licence, because its neighbours are then likely to have one too, or for [Client.ReadsLicence].
func (j *judge) withoutRelicensed(kept, all []string) []string {
	isUnread := func(v string) bool { return j.release(v) == v && j.licence(v).IsUnread }
	if j.rules.IsFilteredByCentre && !j.Client.ReadsLicence || !slices.ContainsFunc(kept, isUnread) {
		return kept
	}
	if !j.Client.ReadsLicence && !j.hasRefusedLicence() {
		return kept
	}

	for len(kept) > 0 && !j.isBlocked() {
		selected := j.selectLatest(kept)
		if !j.licence(selected).IsRefused && !isUnread(selected) {
			break
		}
		if !j.hasRefusedLicence() && j.mayDownload(selected) {
			break
		}

		// The refused versions take part, so that each request probes the same versions.
		isKept := setOf(kept)
		line := filter(all, func(v string) bool {
			isCandidate := isKept[v] && j.compare(v, selected) <= 0
			return semver.Build(v) == semver.Build(selected) && (isCandidate || j.licence(v).IsRefused)
		})
		slices.SortFunc(line, func(a, b string) int { return j.compare(b, a) })

		for _, v := range line[:j.searchLicence(line, isKept)] {
			Put(&j.relicensed, v, true)
		}

		kept = j.omit(kept, Relicensed, func(v string) bool { return j.relicensed[v] })
		kept = j.omit(kept, Retracted, j.hiddenRetractions(all).Contains)
		if slices.Contains(kept, selected) {
			break
		}
	}
	return kept
}

// mayDownload reports whether a version's licence is allowed, or its zip cannot be fetched for now.
// It is false if the source lacks or refuses the zip.
func (j *judge) mayDownload(version string) bool {
	if j.readLicence(version) {
		return true
	}
	return (j.cachedOnly || j.optionalErr != nil) && !j.licence(version).IsRefused
}

// searchLicence returns the index of a version whose licence is allowed, or len(versions). The
// versions are sorted newest first. It probes in doubling steps and then bisects, so it finds the
// last version before a change of licence with a logarithmic number of zips.
func (j *judge) searchLicence(versions []string, isKept map[string]bool) int {
	isAllowed := func(i int) bool {
		return isKept[versions[i]] && !j.licence(versions[i]).IsRefused && j.readLicence(versions[i])
	}

	end := slices.IndexFunc(versions, func(v string) bool { return isKept[v] && j.licence(v) == LicenceState{} })
	if end < 0 {
		end = len(versions)
	}

	start := 0
	for i := 0; i < end; i = max(2*i, 1) {
		if isAllowed(i) {
			end = i
		} else {
			start = i + 1
		}
	}
	return start + sort.Search(end-start, func(i int) bool { return isAllowed(start + i) })
}

// hasRefusedLicence reports whether the rules refuse the licence of any version of the module.
func (j *judge) hasRefusedLicence() bool {
	for _, state := range j.licences {
		if state.IsRefused {
			return true
		}
	}

	published := j.set(Published)
	j.requireRulings(published)
	return slices.ContainsFunc(published, func(v string) bool { return j.licence(v).IsRefused })
}

// licence returns what is known of a version's licence at this point of the search. Later reads are
// already in the view, and must not change the way to them.
func (j *judge) licence(version string) LicenceState {
	if state, ok := j.licences[version]; ok {
		return state
	}
	return j.ruling(version).Licence
}

// readLicence reports whether the licence of a version is allowed, and has the zip fetched if that is
// needed. After a failure, only stored zips are read.
func (j *judge) readLicence(version string) bool {
	mayFetch := !j.cachedOnly && j.optionalErr == nil

	found, ok := j.rules.Licences[version]
	if !ok || mayFetch && !found.IsFinal {
		need := j.lookup(NeedLicence, version)
		need.MayFetch = mayFetch
		j.require(need)
		return false
	}

	Put(&j.licences, version, found.LicenceState)
	j.optionalErr = cmp.Or(j.optionalErr, found.Err)
	return found.IsAllowed
}
