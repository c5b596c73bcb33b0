package stored

import (
	"net/http"
	"slices"

	"golang.org/x/mod/semver"
)

// NewerListed returns the newest version that the module's source listed when a client last asked,
// if it is newer than v and than the latest stored version. Otherwise it returns nil. It is the
// recommended version, or else a refused one. It is never a prerelease in place of a release.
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

	best, err := s.Recommended(r, v.Module.Path, newer, nil)
	if err != nil {
		return nil
	}
	isRecommended := slices.Contains(newer, best)
	if !isRecommended {
		best = slices.MaxFunc(newer, Compare)
	}

	other, err := s.Sibling(r, v, best)
	if err != nil || other.State() == Removed || !isRecommended && other.Refusal == nil {
		return nil
	}
	return other
}
