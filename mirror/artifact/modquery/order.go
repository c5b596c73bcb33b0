package modquery

import (
	"cmp"
	"time"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

// Newest returns the version of path that @latest prefers. versions must not be empty.
func Newest(path string, versions []string) module.Version {
	newest := preferenceOf(versions[0])
	for _, v := range versions[1:] {
		// Only a release can beat a release, so skip the cost of parsing anything else.
		if newest.rank == release && semver.Prerelease(v) != "" {
			continue
		}
		if p := preferenceOf(v); p.compare(newest) > 0 {
			newest = p
		}
	}
	return module.Version{Path: path, Version: newest.version}
}

// CompareLatest orders versions as @latest prefers them: releases over pre-releases over
// pseudo-versions. It orders pseudo-versions by time.
func CompareLatest(a, b string) int { return preferenceOf(a).compare(preferenceOf(b)) }

// preference is the sort key by which [CompareLatest] orders a version.
type preference struct {
	version string
	rank    int
	// time is the timestamp of a pseudo-version. It is zero if the date is invalid, which makes the
	// version sort as the oldest.
	time time.Time
}

// Values of preference.rank, from least to most preferred.
const (
	pseudoVersion = iota
	preRelease
	release
)

func preferenceOf(version string) preference {
	if semver.Prerelease(version) == "" {
		return preference{version: version, rank: release}
	}
	if at, err := module.PseudoVersionTime(version); err == nil || module.IsPseudoVersion(version) {
		return preference{version: version, rank: pseudoVersion, time: at}
	}
	return preference{version: version, rank: preRelease}
}

func (p preference) compare(other preference) int {
	if c := cmp.Or(p.rank-other.rank, p.time.Compare(other.time)); c != 0 {
		return c
	}
	return semver.Compare(p.version, other.version)
}
