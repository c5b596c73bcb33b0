package stored

import (
	"net/http"
	"slices"

	"golang.org/x/mod/semver"
)

// NewerListed returns a version that is newer than v and than the default one, or nil. It is the
// latest version, or else a refused one from the source's last list. A refused prerelease never
// stands in for a release.
func (s *Modules) NewerListed(r *http.Request, v *Version) *Version {
	current := slices.MaxFunc([]string{v.Default, v.Module.Version}, Compare)
	if semver.Compare(v.Latest, current) > 0 {
		latest, err := s.Sibling(r, v, v.Latest)
		if err != nil {
			return nil // the page is useful without this hint
		}
		return latest
	}

	listed, err := s.Listed(r, v.Module.Path)
	if err != nil {
		return nil
	}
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

	other, err := s.Sibling(r, v, slices.MaxFunc(newer, Compare))
	if err != nil || other.State() == Removed || other.Refusal == nil {
		return nil
	}
	return other
}
