package choose

import (
	"cmp"
	"slices"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/modquery"
)

// This file keeps pinned commands working during an outage. Even "go install MODULE@v1.0.0" reads the
// go.mod of the newest listed version, for its retractions. If that file is not stored and cannot be
// fetched, the command would fail, so the mirror temporarily omits that version.
//
// It never omits a version below a stored go.mod, even if the zip is missing. A project may require
// that version, and an error is better than a downgrade. If no version can be delivered, the offer stays
// whole, and the client sees the error on its next request.
//
// New versions are unavailable if:
//
//   - there are signs of an outage, and a test download of the newest missing version fails,
//   - this node cannot commit, and is not allowed to serve the module uncommitted, or
//   - the cluster's checksum database cannot sign new records. Clients can then use only the versions
//     that are already signed.
//
// A "usable" version is one whose go.mod a client can download and verify right now.

// omitUndeliverable ends a list with a usable version. For example, if it has v1.0.0, v1.1.0 and v1.2.0,
// and only v1.1.0 is usable, it loses v1.2.0.
func (c *chooser) omitUndeliverable() {
	offered, usable, obstacle := c.findUsable(c.offer.Versions)
	if len(usable) == 0 || c.isBlocked() {
		return
	}

	newest := modquery.Retracting(c.Path, offered).Version
	if !slices.Contains(usable, newest) {
		usable = c.unretractedBy(newest, usable)
	}

	kept := c.omit(offered, Unavailable, c.isAboveNewest(offered, usable))
	if !slices.Contains(kept, newest) { // a query such as >=v1.0.0 looks at the older versions too
		kept = c.unretractedBy(newest, kept)
	}

	// offered may lack the refused versions. If the outage omits no others, the list is not reduced.
	if len(kept) != len(offered) && !slices.Equal(kept, c.offer.Versions) {
		c.offer.Versions = kept
		c.waitFor(obstacle)
	}
}

// replaceUndeliverable replaces an @latest that is not usable.
func (c *chooser) replaceUndeliverable() {
	_, usable, obstacle := c.findUsable([]string{c.offer.Latest})
	if len(usable) > 0 && !slices.Contains(usable, c.offer.Latest) {
		c.replaceLatest(c.latestOf(usable), Unavailable)
		c.waitFor(obstacle)
	}
}

// waitFor lets the caller wait before a client gets fewer versions. A short partition, or the restart
// of a git host, must not give a build an older version.
func (c *chooser) waitFor(obstacle error) {
	if !c.Outage.HasWaited {
		c.require(Need{Kind: NeedWait, Obstacle: obstacle})
	}
}

// findUsable tests for an outage. If there is one, it returns the usable versions, and those of all
// that the rules leave. Otherwise usable is empty.
func (c *chooser) findUsable(all []string) (offered, usable []string, obstacle error) {
	o := c.Outage
	if o == nil || len(all) == 0 {
		return nil, nil, nil
	}

	var signErr error
	if o.HasOwnSumDB {
		signErr = o.CommitErr // clients can verify only committed versions
	}

	// Normally there is no sign of an outage, and the expensive steps below are skipped.
	if !o.InDoubt && o.CommitErr == nil {
		if signErr = c.signNewest(all); signErr == nil {
			return nil, nil, nil
		}
	}

	offered, stored := c.offeredAndStored(all)
	if len(stored) == 0 || len(offered) == 0 || c.isBlocked() {
		return nil, nil, nil
	}

	// Can clients download the versions that an outage would hide?
	missing := filter(offered, c.isAboveNewest(offered, stored))
	if c.Want == Latest && !slices.Contains(stored, offered[0]) {
		missing = offered
	}

	fetchErr := o.CommitErr
	if fetchErr == nil && len(missing) > 0 {
		tested := c.newest(missing)
		download := part(c, o.Download, Need{Kind: NeedDownload, Versions: []string{tested}})
		fetchErr = download.Err
		if download.HasGoMod {
			stored = append(slices.Clip(stored), tested)
		}
	}

	downloadable := stored
	isUntested := o.InDoubt && len(missing) == 0
	if fetchErr == nil && !isUntested {
		downloadable = slices.Concat(offered, stored)
	}

	// Can clients verify the versions that they download?
	if o.HasOwnSumDB && signErr == nil {
		signErr = partOf(c, o.SignErrs, c.newest(downloadable), Need{Kind: NeedSigning})
	}

	switch {
	case signErr != nil:
		requireAll(c, o.Signed, downloadable, Need{Kind: NeedSigned})
		return offered, filter(downloadable, func(v string) bool { return o.Signed[v] }), cmp.Or(fetchErr, signErr)
	case fetchErr != nil:
		return offered, stored, fetchErr
	}
	return offered, nil, nil
}

// signNewest returns an error if the cluster's checksum database cannot sign the newest version, which
// the go command is about to look up. Without a stored version to fall back on, it makes no test.
func (c *chooser) signNewest(offered []string) error {
	if !c.Outage.HasOwnSumDB {
		return nil
	}

	held := c.facts().Tagged(c.set(Servable))
	if len(held) == 0 || c.isBlocked() {
		return nil
	}
	return partOf(c, c.Outage.SignErrs, c.newest(slices.Concat(offered, held)), Need{Kind: NeedSigning})
}

// offeredAndStored returns the offered versions, and those whose go.mod is stored.
func (c *chooser) offeredAndStored(all []string) (offered, stored []string) {
	stored = c.tagged(c.set(WithGoMod))
	if len(stored) == 0 {
		// All stored versions have lost their tags, and a pinned "go install" needs one of them as
		// @latest. One above the offered versions may be mistyped, and must not return.
		stored = filter(c.set(WithGoMod), func(v string) bool { return semver.Compare(v, all[0]) < 0 })
	}
	if !c.Outage.InDoubt || len(stored) == 0 || c.isBlocked() {
		return all, stored
	}

	// Do not fall back on refused versions. Clients cannot download their zips, and other sites do
	// not have them.
	offered, stored = c.locallyAllowed(stored)
	if c.Want == Latest {
		return all, stored
	}
	return offered, stored
}

// isAboveNewest returns a function that reports whether @latest prefers a version to the newest usable
// one. usable must not be empty.
func (c *chooser) isAboveNewest(offered, usable []string) func(version string) bool {
	// The go command reads the last offered version, so a usable one that is not offered does not help.
	isOffered := setOf(offered)
	if both := filter(usable, func(v string) bool { return isOffered[v] }); len(both) > 0 {
		usable = both
	}

	newest := c.newest(usable)
	return func(v string) bool { return modquery.CompareLatest(v, newest) > 0 }
}
