package stored

import (
	"net/http"
	"slices"

	"golang.org/x/mod/semver"
)

// NewerListed returns the newest version that the module's source listed when a client last asked,
// if it is newer than v and than the latest stored version. Otherwise it returns nil. It prefers a
// version that is not refused, skips retracted ones, and offers no prerelease in place of a release.
func (s *Modules) NewerListed(r *http.Request, v *Version) *Version {
	listed, err := s.Listed(r, v.Module.Path)
	if err != nil {
		return nil // the page is useful without this hint
	}

	current := slices.MaxFunc([]string{v.Latest, v.Module.Version}, Compare)
	newer := slices.DeleteFunc(slices.Clone(listed), func(version string) bool {
		_, isRetracted := v.Notices.Retraction(version)
		isLessStable := semver.Prerelease(version) != "" && semver.Prerelease(current) == ""
		return semver.Compare(version, current) <= 0 || isRetracted || isLessStable
	})
	if v.Notices.hasGoMod && semver.Build(current) == "" {
		newer = withoutIncompatible(newer)
	}
	if len(newer) == 0 {
		return nil
	}

	best, err := s.pickBest(r, v.Module.Path, newer, v.Notices)
	if err != nil {
		return nil
	}
	other, err := s.Sibling(r, v, best)
	if err != nil || other.State() == Removed {
		return nil
	}
	return other
}
