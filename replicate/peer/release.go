package peer

import (
	"slices"

	"golang.org/x/mod/semver"
)

// The oldest release that works beside this one, and the feature level that it supports.
const (
	oldestRelease = "0.13.0"
	oldestLevel   = 25
)

// isTooOld reports whether h is from before [oldestRelease]. Several releases share a level, so the
// version counts too.
func (h Hello) isTooOld() bool { return h.Level < oldestLevel || isOldRelease(h.Version) }

func isOldRelease(version string) bool {
	if !semver.IsValid("v" + version) {
		return slices.Contains([]string{"5844b85", "2bacdab"}, version) // the first two have no number
	}
	return semver.Compare("v"+version, "v"+oldestRelease) < 0
}

// CheckRelease returns the handshake's refusal if a mirror's version is too old for a command. It
// is for the client port, which has no handshake.
func CheckRelease(mirrorVersion, commandVersion string) error {
	if !isOldRelease(mirrorVersion) {
		return nil
	}
	return refuseRelease("the mirror", mirrorVersion, commandVersion)
}

func refuseOld(old, self Hello) *Refusal {
	return refuseRelease(old.String(), old.Version, self.Version)
}

func refuseRelease(who, version, ownVersion string) *Refusal {
	return Refuse(TooOld, "%s runs release %s, but %s works only with %s or later: "+
		"upgrade to %[4]s first, or stop all nodes and upgrade them together, "+
		"and run commands with the release of the nodes (docs/upgrade.md)",
		who, version, ownVersion, oldestRelease)
}
