package choose

import (
	"modmirror/mirror/artifact/modfacts"
	"modmirror/mirror/artifact/modquery"
	"modmirror/mirror/fetch/traits"
)

// View is what the mirror knows about a module, for one request.
type View struct {
	Want       Want
	Path       string
	Source     *traits.Traits
	Client     Client
	Candidates []string // for LatestStored, Page and BestStored, in any order
	Outage     *Outage  // nil if the offer need not be deliverable now

	// The caller adds the parts below when a [Need] names them. A part is unknown while it is nil, or
	// missing from its map.

	List       *Reply // the source's list
	CachedList *Reply // the same, if no request may be sent for it
	Latest     *Reply // the source's @latest

	Facts  *modfacts.Facts
	Sets   map[Set][]string
	Stored map[string]Stored // by version
	GoMods map[string]GoMod  // by version

	Access     *Access
	Aliases    map[string]string  // by stored version: the path of its repository, or "" if that is the module's
	Rules      *Rules             // for the module's own path
	AliasRules map[string]*Rules  // by alias
	Readable   map[string]Verdict // by stored version that the client may read: the verdict on its info
}

// RulesOf returns the rules for an alias, or nil. The alias "" stands for the module's own path.
func (v *View) RulesOf(alias string) *Rules {
	if alias == "" {
		return v.Rules
	}
	return v.AliasRules[alias]
}

// SetRules adds the rules for an alias.
func (v *View) SetRules(alias string, r *Rules) {
	if alias == "" {
		v.Rules = r
	} else {
		Put(&v.AliasRules, alias, r)
	}
}

// Client says how an offer is used. The zero value is the go command.
type Client struct {
	// CachedOnly forbids the needs that cost a request to another host.
	CachedOnly bool
	// OnlyZips limits the offer to the versions whose zips this node can serve, as for /cached-only.
	OnlyZips bool
	// OnlyRecorded limits a list to the versions whose go.mod is stored, as for an export.
	OnlyRecorded bool
	// WantsNotes is true for another mirror, which gets the facts with a list.
	WantsNotes bool

	// ReadsLicence makes Recommended read the licence of its version, even if no other version has a
	// refused one.
	ReadsLicence bool
	// TakesWaitingFixes makes Recommended include the security fixes that are not ready.
	TakesWaitingFixes bool
}

// Reply is a list or @latest of the source.
type Reply struct {
	// Versions is the sorted union of Listed and Unlisted.
	Versions []string
	Listed   []string // the source's list
	// Unlisted has the other tags whose go.mod and zip are stored. The go command could not download a
	// deleted version of which only the go.mod is stored.
	Unlisted []string

	Latest   string
	IsAbsent bool // the source has none
}

// Set names some of a module's versions. A set is in any order, and includes deleted tags.
type Set uint8

// The sets.
const (
	Published  Set = iota // any artifact is stored
	WithGoMod             // the go.mod is stored
	Held                  // the go.mod and the zip are stored
	Servable              // those of Held that need no source; an edge keeps a manifest when it evicts the zip
	LastListed            // the last list of the source that the catalog has
)

// Stored describes a version in the catalog. It is the zero value if there is no such version.
type Stored struct {
	IsHeld bool
	GoMod  modquery.GoMod
}

// GoMod is the result of reading a go.mod, which may have needed a fetch.
type GoMod struct {
	modquery.GoMod
	IsFinal bool  // the file was found, or a fetch was tried
	Err     error // the failure of that fetch; a missing or refused file is none
}

// Outage has the signs that new versions cannot be delivered, and the results of the tests for that.
type Outage struct {
	InDoubt     bool  // the source has not confirmed its reply, or a download has failed lately
	CommitErr   error // why this node cannot commit a new version that it would have to commit
	HasOwnSumDB bool  // clients verify with the cluster's checksum database

	Download  *Download
	SignErrs  map[string]error // by tested version
	Signed    map[string]bool  // by version: whether a signed tree head covers it
	HasWaited bool             // the client has waited for the obstacle to end, as long as it should
}

// Download is the result of a test download.
type Download struct {
	Err      error
	HasGoMod bool // the go.mod is stored now, so only zips may be failing
}

// Access is the result of checking the client's permission for the module's repository.
type Access struct {
	Alias  string // the path of that repository, or "" if that is the module's
	Denial error  // nil if the client may read it
}

// Rules are the removals, malware blocks and policy for a module's path, or for its alias.
type Rules struct {
	AllowsAll          bool
	HasLicenceRule     bool
	IsFilteredByCentre bool  // this is an edge, whose source has applied the rules to its lists
	LatestRefusal      error // the primary mirror refuses every candidate for @latest

	// These are by version.
	Rulings    map[string]Ruling
	Checks     map[string]Verdict // from local data
	InfoChecks map[string]Verdict // the same, but the info of the offered @latest can name a refused commit
	ZipChecks  map[string]Verdict // the same, for the stored zip
	Lookups    map[string]Verdict // with the age from the checksum database
	Licences   map[string]Licence

	TriedAges, TriedFixes map[string]bool
}

// Ruling is what the rules say about a version without its age.
type Ruling struct {
	IsDenied bool
	MayHold  bool // a cooldown applies

	IsExemptFix  bool // a security fix that skips the cooldown
	IsWaitingFix bool // such a fix that is known not to be ready

	IsRetractedAtCentre bool // the primary mirror omits it
	CentreRetracts      bool // the primary mirror has applied the retractions of its go.mod, or of a newer one

	Licence LicenceState
}

// LicenceState is what the rules say about the licence of a version.
type LicenceState struct {
	IsUnread  bool // a rule needs the licence, and the zip has not been read
	IsRefused bool
}

// Licence is the result of reading the licence of a version, which may have needed its zip.
type Licence struct {
	LicenceState
	IsAllowed bool
	IsFinal   bool  // the licence was read, or a fetch was tried
	Err       error // the failure of that fetch; a missing or refused zip is none
}

// Verdict is the result of a check. The zero value allows the version.
type Verdict struct {
	Err       error
	IsRefusal bool // otherwise Err has prevented a decision
	LacksAge  bool // a lookup of the version's age would decide
}
