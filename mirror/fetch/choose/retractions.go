package choose

import (
	"slices"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
)

// The go command reads retractions only from the go.mod of the newest listed version
// (go.dev/ref/mod#go-mod-file-retract). If a list omits that version, the mirror must apply its
// retractions itself.

// unretracted applies the retractions of the newest version in the source's last list, and those of a
// stored go.mod above it.
func (c *chooser) unretracted(versions []string) []string {
	if len(versions) == 0 {
		return versions
	}

	listed := c.set(LastListed)
	versions = c.withoutRetracted(versions, c.unlistedRetractions(listed, versions))
	if len(listed) == 0 {
		return versions
	}
	return c.unretractedBy(modquery.Retracting(c.Path, listed).Version, versions)
}

// NewestUnlisted returns the newest stored tag if it is above a list, and otherwise "". The list may
// come from a mirror that refuses that version, but its retractions still count. A deleted tag retracts
// nothing, as with GOPROXY=direct.
func NewestUnlisted(path string, listed, stored []string, facts modfacts.Facts) string {
	tags := slices.DeleteFunc(facts.Tagged(stored), module.IsPseudoVersion)
	if len(tags) == 0 {
		return ""
	}

	newest := modquery.Retracting(path, slices.Concat(listed, tags)).Version
	if slices.Contains(listed, newest) {
		return ""
	}
	return newest
}

// unlistedRetractions returns the retractions of [NewestUnlisted], unless that version is offered.
func (c *chooser) unlistedRetractions(listed, offered []string) gomod.Retractions {
	facts := c.facts()
	newest := NewestUnlisted(c.Path, listed, c.set(Published), facts)
	if newest == "" || slices.Contains(offered, newest) {
		return nil
	}
	return c.stored(newest).GoMod.Retract
}

// withoutRetracted omits the retracted versions, unless none would remain. Even a pinned "go install" fails
// if it finds no latest version.
func (c *chooser) withoutRetracted(versions []string, retractions gomod.Retractions) []string {
	if !slices.ContainsFunc(versions, func(v string) bool { return !retractions.Contains(v) }) {
		return versions
	}
	return c.omit(versions, Retracted, retractions.Contains)
}

// unretractedBy omits the stored versions that the stored go.mod of newest retracts, unless none would
// remain. If newest retracts itself, it is added instead. The go command then reads its retractions,
// but does not select it.
func (c *chooser) unretractedBy(newest string, versions []string) []string {
	if newest == "" {
		return versions
	}

	stored := c.stored(newest)
	if stored.IsHeld && slices.Contains(versions, newest) {
		return versions // the go command reads that go.mod itself
	}

	if stored.GoMod.Retract.Contains(newest) {
		return append(slices.Clip(versions), newest)
	}
	return c.withoutRetracted(versions, stored.GoMod.Retract)
}

// hiddenRetractions returns the retractions of the newest version, if the rules hide that version.
// They may empty the list. The client then gets a refusal, and not a retracted version without a word.
func (j *judge) hiddenRetractions(versions []string) gomod.Retractions {
	// Neither +incompatible versions nor toolchains can declare retractions.
	newest := j.newest(filter(versions, func(v string) bool { return semver.Build(v) == "" && j.release(v) == v }))
	if newest == "" {
		return nil
	}

	ruling := j.ruling(newest)
	if ruling.CentreRetracts {
		return nil
	}
	if !j.relicensed[newest] && !ruling.IsWaitingFix && j.checkWithAge(newest).Err == nil {
		return nil
	}

	found := j.goMod(newest, j.lookupErr == nil)
	j.noteLookup(found.Err)
	Put(&j.hiddenRetractors, newest, found.Retract)
	return found.Retract
}

// goMod describes the go.mod of a version. A file that is missing, or that may not be fetched, retracts
// nothing.
func (j *judge) goMod(version string, mayFetch bool) GoMod {
	mayFetch = mayFetch && !j.cachedOnly

	found, ok := j.GoMods[version]
	if !ok || mayFetch && !found.IsFinal {
		need := j.lookup(NeedGoMod, version)
		need.MayFetch = mayFetch
		j.require(need)
	}
	if !mayFetch {
		found.Err = nil
	}
	return found
}
