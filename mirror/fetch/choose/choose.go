// Package choose decides which versions of a module a client is offered, in a list or as @latest
// (go.dev/ref/mod#goproxy-protocol). testdata/offers.txt shows the results.
//
// [Choose] is a pure function of a [View]. Some parts of a view cost a request to another host, such
// as the age of a version, so a view starts nearly empty. If Choose lacks a part, it returns a [Need].
// The caller adds that part to the view, and calls Choose again.
//
// To learn why a version is missing, read [Offer.Omitted], and find its [Reason] in the steps below.
// A new rule is a change of one step, or a new step, and a new case in offers.txt.
package choose

import (
	"maps"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
)

// The steps for each [Want], in their order. A step changes the offer that the one before has left.
var steps = [...][]func(*chooser){
	List: {
		(*chooser).takeExisting,      // existing.go: Untagged, Retracted
		(*chooser).omitUnstored,      // storedonly.go: NoZip
		(*chooser).omitUndeliverable, // outage.go: Unavailable
		(*chooser).checkAccess,       // access.go
		(*chooser).omitFormer,        // existing.go: NowAPackage
		(*chooser).omitRefused,       // rules.go: Refused, TooYoung, WaitingFix, Relicensed, Retracted
		(*chooser).omitUnrecorded,    // storedonly.go: NoGoMod
		(*chooser).addNotes,          // existing.go
	},
	Latest: {
		(*chooser).takeLatest,           // latest.go
		(*chooser).replaceUnstored,      // storedonly.go: NoZip
		(*chooser).replaceUndeliverable, // outage.go: Unavailable
		(*chooser).checkAccess,          // access.go
		(*chooser).replaceRefused,       // latest.go: as omitRefused, and TagsRefused
	},
	Existing:     {(*chooser).takeExisting},
	Recommended:  {(*chooser).recommend},
	LatestStored: {(*chooser).selectStored},
	Page: { // pages.go
		(*chooser).takeStored,
		(*chooser).addListed,
		(*chooser).omitRefused,
		(*chooser).omitRetracted,
		(*chooser).keepListed,
		(*chooser).omitFormer,
		(*chooser).selectOffered,
		(*chooser).selectShown,
	},
	BestStored: {(*chooser).takeStored, (*chooser).omitRefused, (*chooser).omitRetracted, (*chooser).selectShown},
}

// stepsWithoutAccess replace all others if the client may not read the module's repository.
var stepsWithoutAccess = []func(*chooser){
	(*chooser).takeReadable, // access.go: NotReadable, Refused
}

// Want is the question that a [View] asks.
type Want uint8

// The first two are requests of clients. The others serve the mirror itself.
const (
	List         Want = iota
	Latest            // @latest
	Existing          // the list before outages and rules
	Recommended       // the version that the go command selects from the allowed list, or none
	LatestStored      // the candidate that stands for @latest if the source names none
	Page              // the results of "go list -m -versions" and "go get", and the candidate to show
	BestStored        // only the candidate to show, with or without a zip
)

// Offer is the result of [Choose].
type Offer struct {
	Versions  []string               // of a list; they may be shared with the view
	Notes     *artifact.ListNotes    // for another mirror, or nil
	Retracted artifact.RetractedNote // for another mirror

	Latest string
	// IsReplaced is true if the source's info does not describe Latest.
	IsReplaced bool

	PageVersions

	// Omitted says why the offer lacks a version that exists.
	Omitted map[string]Reason
	// Denial is the error that the client gets in place of an offer. If it is zero, there is an offer.
	Denial Verdict
	// IsIncomplete is true if a lookup has failed, so that the next request may get more.
	IsIncomplete bool
}

// NoteLines returns the lines that follow the versions of a list, or "".
func (o Offer) NoteLines() string {
	if o.Notes == nil {
		return o.Retracted.String()
	}
	return o.Notes.String() + o.Retracted.String()
}

// DescribeOmitted names the highest omitted versions with their reasons, as in "v1.1.0 refused".
func (o Offer) DescribeOmitted() string {
	const maxNamed = 20

	versions := union(slices.Collect(maps.Keys(o.Omitted)))
	versions = versions[max(0, len(versions)-maxNamed):]
	for i, v := range versions {
		versions[i] += " " + string(o.Omitted[v])
	}
	return strings.Join(versions, ", ")
}

// Reason says why a version is omitted.
type Reason string

// The reasons. A client can still download an omitted version, unless it is Refused, TooYoung or
// NotReadable.
const (
	Untagged    Reason = "untagged"      // its git tag is gone, or the source mirror omits it as retracted
	NowAPackage Reason = "now-a-package" // its directory has become a package of the parent module
	Retracted   Reason = "retracted"     // by a go.mod that the client would not read
	NoZip       Reason = "no-zip"        // the client wants only stored versions
	NoGoMod     Reason = "no-go.mod"     // an export must not make its tag permanent
	Unavailable Reason = "unavailable"   // an outage keeps the mirror from delivering it
	NotReadable Reason = "not-readable"  // the client has no permission for its repository
	Refused     Reason = "refused"       // by the policy, a removal or a malware block
	TooYoung    Reason = "too-young"     // it is in its cooldown, or its age is unknown
	WaitingFix  Reason = "waiting-fix"   // a security fix whose requirements are in their cooldown
	TagsRefused Reason = "tags-refused"  // it is a commit that would stand in for refused tags
	Relicensed  Reason = "relicensed"    // it lies beyond a change to a refused licence
)

// Choose returns the offer for a view, or the first part that the view lacks. It does no I/O, and does
// not change the view.
func Choose(v View) (Offer, Need) {
	c := &chooser{View: v}

	all := steps[v.Want]
	if v.Access != nil && v.Access.Denial != nil {
		all = stepsWithoutAccess
	}

	for _, step := range all {
		step(c)
		if c.isBlocked() {
			return Offer{}, c.need
		}
		if c.offer.Denial.Err != nil {
			break
		}
	}
	return c.finish(), Need{}
}

// chooser holds the state of one call of [Choose].
type chooser struct {
	View
	offer  Offer
	need   Need     // the first part that the view lacks; see need.go
	judges []*judge // those that have taken part

	hiddenRetractors map[string]gomod.Retractions // by version; see [judge.hiddenRetractions]
}

func (c *chooser) finish() Offer {
	o := c.offer
	o.IsIncomplete = slices.ContainsFunc(c.judges, (*judge).hasFailed)

	// A step may have tried a version, and then kept it.
	if len(o.Omitted) > 0 {
		delete(o.Omitted, o.Latest)
		for _, v := range o.Versions {
			delete(o.Omitted, v)
		}
	}
	return o
}

// omit returns the versions for which isOmitted is false, and records the reason for the others. If it
// omits none, it returns its argument, so no caller may change the result.
func (c *chooser) omit(versions []string, why Reason, isOmitted func(version string) bool) []string {
	first := slices.IndexFunc(versions, isOmitted)
	if first < 0 {
		return versions
	}

	c.record(versions[first], why)
	kept := append(make([]string, 0, len(versions)-1), versions[:first]...)
	for _, v := range versions[first+1:] {
		if isOmitted(v) {
			c.record(v, why)
		} else {
			kept = append(kept, v)
		}
	}
	return kept
}

// record notes why a version is omitted.
func (c *chooser) record(version string, why Reason) { Put(&c.offer.Omitted, version, why) }

// filter returns a new slice of the versions for which keep reports true.
func filter(versions []string, keep func(string) bool) []string {
	return slices.DeleteFunc(slices.Clone(versions), func(v string) bool { return !keep(v) })
}

func setOf(versions []string) map[string]bool {
	set := make(map[string]bool, len(versions))
	for _, v := range versions {
		set[v] = true
	}
	return set
}

// union returns a new sorted slice without duplicates.
func union(lists ...[]string) []string {
	all := slices.Concat(lists...)
	artifact.SortVersions(all)
	return slices.Compact(all)
}
