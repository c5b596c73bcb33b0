package peer

import "golang.org/x/mod/semver"

// The oldest release that works beside this one, and the feature level that it supports.
const (
	oldestRelease = "0.10.0"
	oldestLevel   = 24
)

// isTooOld reports whether h is from before [oldestRelease]. Several releases share a level, so the
// version counts too. The first releases name only a commit, and only their level gives them away.
func (h Hello) isTooOld() bool {
	version := "v" + h.Version
	return h.Level < oldestLevel || semver.IsValid(version) && semver.Compare(version, "v"+oldestRelease) < 0
}

func refuseOld(old, self Hello) *Refusal {
	return Refuse(TooOld, "%v runs release %s, but %s works only with %s or later: "+
		"upgrade to %[4]s first, or stop all nodes and upgrade them together, "+
		"and run commands with the release of the nodes (docs/upgrade.md)",
		old, old.Version, self.Version, oldestRelease)
}
