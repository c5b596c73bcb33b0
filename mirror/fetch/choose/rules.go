package choose

import (
	"cmp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/artifact/names"
)

// omitRefused applies the rules for the module's own path to a list, and then those for its alias.
func (c *chooser) omitRefused() {
	for _, alias := range pathAnd(c.alias()) {
		if c.rulesFor(alias).AllowsAll || c.isBlocked() {
			continue
		}

		c.offer.Versions, c.offer.Denial.Err = c.newJudge(alias).allowed(c.offer.Versions)
		if c.offer.Denial.Err != nil {
			return
		}
	}
}

// pathAnd returns the arguments of [View.RulesOf] that apply to a module with the given alias.
func pathAnd(alias string) []string {
	if alias == "" {
		return []string{""}
	}
	return []string{"", alias}
}

func (c *chooser) rulesFor(alias string) Rules {
	return part(c, c.RulesOf(alias), Need{Kind: NeedRules, Alias: alias})
}

// judge applies one set of [Rules], and remembers which of its lookups have failed.
type judge struct {
	*chooser
	rules      Rules
	aliasPath  string // selects the rules
	cachedOnly bool

	// ownPath has the rules for the module's own path, if this judge must apply those first.
	ownPath *judge

	// lookupErr is the first failure in looking up an age or the retractions. No lookup follows it.
	lookupErr error
	// optionalErr is the first failure in reading a licence, or a go.mod for the selection. The offer is
	// then usable, but may be older than necessary.
	optionalErr error

	held       []string                // the allowed versions whose go.mod and zip are stored; see readHeld
	relicensed map[string]bool         // the versions that withoutRelicensed has omitted
	licences   map[string]LicenceState // those that this judge has read so far
}

func (c *chooser) newJudge(alias string) *judge {
	j := &judge{chooser: c, rules: c.rulesFor(alias), aliasPath: alias, cachedOnly: c.Client.CachedOnly}
	c.judges = append(c.judges, j)
	return j
}

func (j *judge) hasFailed() bool { return j.lookupErr != nil || j.optionalErr != nil }

func (j *judge) noteLookup(err error) { j.lookupErr = cmp.Or(j.lookupErr, err) }

// readHeld sets j.held. It must precede each lookup but that of NeedFix.
func (j *judge) readHeld() {
	held := j.facts().Tagged(j.set(Held))
	j.requireRulings(held)
	j.held = filter(held, func(v string) bool { return !j.ruling(v).IsDenied })
}

// lookup returns the need for a request to another host.
func (j *judge) lookup(kind Kind, versions ...string) Need {
	return Need{Kind: kind, Versions: versions, Alias: j.aliasPath, HasFallback: len(j.held) > 0}
}

func (j *judge) requireRulings(versions []string) {
	if !j.rules.AllowsAll {
		requireAll(j.chooser, j.rules.Rulings, versions, Need{Kind: NeedRulings, Alias: j.aliasPath})
	}
}

func (j *judge) ruling(version string) Ruling {
	if j.rules.AllowsAll {
		return Ruling{}
	}
	return partOf(j.chooser, j.rules.Rulings, version, Need{Kind: NeedRulings, Alias: j.aliasPath})
}

func (j *judge) requireChecks(versions []string) {
	requireAll(j.chooser, j.rules.Checks, versions, Need{Kind: NeedChecks, Alias: j.aliasPath})
}

// check returns the verdict on a version from local data.
func (j *judge) check(version string) Verdict {
	return partOf(j.chooser, j.rules.Checks, version, Need{Kind: NeedChecks, Alias: j.aliasPath})
}

// allowed returns the versions that a list keeps.
func (j *judge) allowed(versions []string) (kept []string, err error) {
	j.readHeld()
	if j.ownPath != nil && !j.isBlocked() {
		if versions, err = j.ownPath.allowed(versions); err != nil {
			return nil, err
		}
	}

	j.requireRulings(versions)
	j.lookUpFixes(versions)
	if j.isBlocked() {
		return nil, nil
	}

	kept = j.omit(versions, Refused, func(v string) bool { return j.ruling(v).IsDenied || j.licence(v).IsRefused })
	kept = j.omit(kept, WaitingFix, func(v string) bool { return j.ruling(v).IsWaitingFix && !j.Client.TakesWaitingFixes })
	kept = j.omit(kept, Retracted, func(v string) bool { // at a site, a waiting fix also counts as retracted
		return j.ruling(v).IsRetractedAtCentre && !j.ruling(v).IsWaitingFix
	})

	inCooldown := filter(kept, func(v string) bool { return j.ruling(v).MayHold })
	mayHideNewest := len(inCooldown) > 0 || len(kept) < len(versions)
	if len(kept) > 0 && mayHideNewest {
		slices.SortFunc(inCooldown, func(a, b string) int { return j.compare(b, a) }) // newest first
		j.lookUpAges(inCooldown)

		isRetracted := j.hiddenRetractions(versions).Contains
		tooYoung := j.findTooYoung(slices.DeleteFunc(inCooldown, isRetracted))
		kept = j.omit(kept, Retracted, isRetracted)
		kept = j.omit(kept, TooYoung, func(v string) bool { return tooYoung[v] })

		// A failed lookup is tolerated as long as the client can fall back on a stored version.
		if j.lookupErr != nil && len(j.held) == 0 {
			return nil, artifact.NotAbsent(j.lookupErr)
		}
	}
	if len(kept) == 0 || !j.rules.HasLicenceRule || j.isBlocked() {
		return kept, nil
	}

	kept = j.withoutRelicensed(kept, versions)
	if len(kept) == 0 && j.optionalErr != nil {
		return nil, artifact.NotAbsent(j.optionalErr)
	}
	return kept, nil
}

// locallyAllowed returns the versions of the list, and of the given stored ones, that local data does
// not show to be refused. It may leave some in, which a later step omits.
func (c *chooser) locallyAllowed(stored []string) (allowedListed, allowedStored []string) {
	listed := c.offer.Versions
	if c.Want == Latest {
		list := part(c, c.CachedList, Need{Kind: NeedCachedList})
		if list.IsAbsent {
			return nil, stored
		}
		listed = c.existing(list)
	}

	for _, alias := range pathAnd(c.aliasOfNewest(stored)) {
		if c.rulesFor(alias).AllowsAll || c.isBlocked() {
			continue
		}

		j := &judge{chooser: c, rules: c.rulesFor(alias), aliasPath: alias, cachedOnly: true}
		all := union(listed, stored)
		j.requireRulings(all)
		j.requireChecks(all)

		isRetracted := j.hiddenRetractions(listed).Contains
		for _, versions := range []*[]string{&listed, &stored} {
			kept := c.omit(*versions, Refused, func(v string) bool { return j.check(v).IsRefusal })
			kept = c.omit(kept, WaitingFix, func(v string) bool { return j.ruling(v).IsWaitingFix })
			*versions = c.omit(kept, Retracted, func(v string) bool {
				return isRetracted(v) || j.ruling(v).IsRetractedAtCentre
			})
		}
	}
	return listed, stored
}

// release strips the platform suffix, such as ".linux-amd64", from a toolchain version.
func (j *judge) release(version string) string {
	return names.Release(module.Version{Path: j.Path, Version: version})
}

// compare orders versions as the go command prefers them. Among the toolchains of one release, it
// prefers linux-amd64. That platform usually enters the checksum database first, so its record
// gives the best estimate of the release's age.
func (j *judge) compare(a, b string) int {
	if order := modquery.CompareLatest(j.release(a), j.release(b)); order != 0 {
		return order
	}
	return platformRank(a) - platformRank(b)
}

// platformRank returns 1 for a toolchain for linux-amd64, and 0 for any other version.
func platformRank(version string) int {
	if strings.HasSuffix(version, ".linux-amd64") {
		return 1
	}
	return 0
}
