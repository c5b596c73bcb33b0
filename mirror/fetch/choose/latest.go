package choose

import (
	"cmp"
	"slices"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/modquery"
)

// takeLatest begins with the source's @latest.
func (c *chooser) takeLatest() { c.offer.Latest = part(c, c.Latest, Need{Kind: NeedLatest}).Latest }

func (c *chooser) replaceLatest(version string, why Reason) {
	c.record(c.offer.Latest, why)
	c.offer.Latest, c.offer.IsReplaced = version, true
}

// replaceRefused applies the rules for the module's own path to @latest, and then those for its alias.
func (c *chooser) replaceRefused() {
	for _, alias := range pathAnd(c.alias()) {
		if c.rulesFor(alias).AllowsAll || c.isBlocked() {
			continue
		}

		replacement, verdict := c.newJudge(alias).allowedLatest(c.offer.Latest, c.offer.IsReplaced)
		if c.offer.Denial = verdict; verdict.Err != nil {
			return
		}
		if replacement != "" {
			c.replaceLatest(replacement, cmp.Or(c.offer.Omitted[c.offer.Latest], Refused))
		}
	}
}

// allowedLatest returns the newest allowed version if the rules withhold the given one, and otherwise "".
// If no version is allowed, it returns the refusal. After a 404, the go command would download the
// refused version from its next proxy.
func (j *judge) allowedLatest(version string, isReplaced bool) (replacement string, _ Verdict) {
	if err := j.rules.LatestRefusal; err != nil {
		return "", Verdict{Err: err, IsRefusal: true}
	}

	if tagRefusal := j.refusalOfAllTags(version); tagRefusal.Err != nil {
		return j.newestOr(tagRefusal)
	}

	ruling := j.ruling(version)
	isSuspect := ruling.Licence.IsUnread && !j.rules.IsFilteredByCentre && j.hasRefusedLicence()
	if ruling.IsExemptFix && !j.cachedOnly && !j.rules.TriedFixes[version] {
		j.require(j.lookup(NeedFix, version))
	}

	// The info names the commit of a version that is not stored.
	need := Need{Kind: NeedInfoCheck, Alias: j.aliasPath, IsReplaced: isReplaced}
	withInfo := partOf(j.chooser, j.rules.InfoChecks, version, need)
	if withInfo.Err == nil && !isSuspect && !ruling.IsWaitingFix || j.isBlocked() {
		return "", Verdict{}
	}

	j.readHeld()
	isWithheld := ruling.IsWaitingFix || isSuspect && !j.readLicence(version)
	verdict := j.checkWithAge(version)
	if verdict.Err == nil {
		verdict = withInfo
		if !verdict.IsRefusal && !isWithheld {
			return "", Verdict{}
		}
	}

	return j.newestOr(verdict) // if no rule refuses it, a withheld version may have no alternative
}

// newestOr returns the newest allowed version, or else the given verdict.
func (j *judge) newestOr(verdict Verdict) (string, Verdict) {
	newest, err := j.newestAllowed()
	switch {
	case err != nil:
		return "", Verdict{Err: err}
	case newest == "":
		return "", verdict
	}
	return newest, Verdict{}
}

// refusalOfAllTags returns the refusal of the newest tag, if latest is a commit and the rules leave no tag
// in the list. A later commit probably has the same files, and no client has asked for it. So only a
// stored commit may stand in for the tags.
func (j *judge) refusalOfAllTags(latest string) Verdict {
	if !module.IsPseudoVersion(latest) || j.rules.IsFilteredByCentre { // an edge's source has decided that
		return Verdict{}
	}

	j.readHeld()
	tags := j.existingWithOwnPath()
	if len(tags) == 0 || j.isBlocked() {
		return Verdict{}
	}

	allowed, err := j.allowed(tags)
	if len(allowed) > 0 || j.isBlocked() {
		return Verdict{}
	}
	if err != nil {
		return Verdict{Err: err}
	}

	for _, rules := range []*judge{j, j.ownPath} {
		if rules != nil && rules.check(j.newest(tags)).IsRefusal {
			j.record(latest, TagsRefused)
			return rules.check(j.newest(tags))
		}
	}
	return Verdict{}
}

// recommend selects the version that the mirror advises, under the rules for the path and its alias.
func (c *chooser) recommend() {
	j := c.newJudge(c.alias())
	j.readHeld()
	c.offer.Latest, c.offer.Denial.Err = j.newestAllowed()
}

// newestAllowed returns the version that the go command selects from the allowed list, or "".
func (j *judge) newestAllowed() (string, error) {
	list := j.existingWithOwnPath()
	if j.isBlocked() {
		return "", nil
	}

	allowed, err := j.allowed(union(j.held, list))
	if err == nil && len(allowed) == 0 {
		// A module that is in a build list but is never compiled has no stored zip. It still needs an
		// @latest, or "go list -m -u all" fails.
		allowed, err = j.allowed(filter(j.set(Published), module.IsPseudoVersion))
	}
	if len(allowed) == 0 || j.isBlocked() {
		return "", err
	}
	return j.selectLatest(allowed), nil
}

// existingWithOwnPath returns the list from which an @latest is chosen. If j has the rules for an alias,
// it makes j apply those for the module's own path too.
func (j *judge) existingWithOwnPath() []string {
	list := j.existing(part(j.chooser, j.List, j.lookup(NeedList)))
	if j.aliasPath != "" && j.ownPath == nil {
		j.ownPath = j.newJudge("")
		j.ownPath.lookupErr, j.ownPath.optionalErr = j.lookupErr, j.optionalErr
	}
	return list
}

// selectLatest returns the version that the go command selects from a list, which must not be empty.
// If all are retracted, it returns the newest.
func (j *judge) selectLatest(versions []string) string {
	newest := slices.MaxFunc(versions, j.compare)
	if len(versions) == 1 || j.release(newest) != newest {
		return newest
	}

	// Fetching a private go.mod would store the zip, and pin a tag that no client has requested.
	return cmp.Or(j.selectBy(versions, func(v string) modquery.GoMod {
		found := j.goMod(v, j.Source.IsPublic && !j.hasFailed())
		j.optionalErr = cmp.Or(j.optionalErr, found.Err)
		return found.GoMod
	}), newest)
}

// selectStored selects among stored versions, by their stored go.mod files.
func (c *chooser) selectStored() {
	candidates := c.Candidates
	if c.Source.IsCatalog {
		if candidates = c.uploads(); len(candidates) == 0 { // a pinned "go install" still needs an @latest
			candidates = []string{c.newest(c.set(Published))}
		}
	}
	if !c.isBlocked() {
		c.offer.Latest, c.offer.IsReplaced = c.latestOf(candidates), true
	}
}

// latestOf returns the one of the given stored versions that stands for @latest. If all are retracted,
// it returns the newest, because a 404 would mean that the module does not exist.
func (c *chooser) latestOf(versions []string) string {
	candidates := c.unretracted(versions)

	selected := c.newest(candidates)
	if len(candidates) > 1 && !c.isBlocked() {
		selected = cmp.Or(c.selectBy(candidates, func(v string) modquery.GoMod { return c.stored(v).GoMod }), selected)
	}
	if !slices.Contains(versions, selected) { // unretracted has added it
		return c.newest(versions)
	}
	return selected
}

// selectBy returns the version that the go command selects for @latest, or "" if all are retracted.
func (c *chooser) selectBy(versions []string, goMod func(version string) modquery.GoMod) string {
	read := func(v string) (modquery.GoMod, error) { return goMod(v), nil }
	selected, _ := modquery.Select(modquery.Candidates{Path: c.Path, Versions: versions, GoMod: read}, modquery.LatestQuery)
	return selected // read never fails
}
