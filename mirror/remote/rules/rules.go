package rules

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/names"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/guard"
)

// MaxBody is the maximum size of the encoded [Rules], in bytes.
const MaxBody = 16 << 20

// Protocol is the version of the rules format and of the edge protocol. A peer that does not report
// a version speaks version 1. Version 2 adds briefings (the centre's per-module updates for an
// edge), OIDC issuers and refusal events. Version 3 adds licence rules and severities.
const Protocol = 3

// Rules holds a centre's policy, removals and related settings. It is prepared for one reader, such
// as an edge, and omits the private modules that this reader may not see.
type Rules struct {
	// Needs is the lowest [Protocol] that a site must support to enforce these rules. A release
	// that adds a new kind of refusal must set Needs whenever the rules contain one. Otherwise an
	// older site would silently ignore the refusal, because Decode skips unknown fields.
	Needs int `json:"needs,omitzero"`

	// Read lists the module patterns that the reader may read. The rules say nothing about other
	// private modules that need a login, so a site must not serve those.
	Read []string `json:"read,omitempty"`

	Policy   Policy     `json:"policy,omitzero"`
	Removals []Refusal  `json:"removals,omitempty"`
	Blocks   []Refusal  `json:"blocks,omitempty"`   // the upstream's malware blocks
	Shadowed []Decision `json:"shadowed,omitempty"` // decisions on public versions with private paths

	// Private lists the private-module entries that clients may see. They are encoded through a
	// separate type, so that changing [private.Entry] does not change the wire format.
	Private      []private.Entry `json:"-"`
	RequireLogin bool            `json:"requireLogin,omitzero"`
	// Withheld stands for the bare patterns, which Private omits.
	Withheld []names.Fingerprint `json:"withheld,omitempty"`
	// Corrections makes Withheld exact for the modules in the feeds; see [Rules.IsSecret].
	Corrections *Corrections `json:"corrections,omitempty"`

	Databases    []string      `json:"databases,omitempty"`    // verifier keys of public checksum databases
	OwnDatabases []OwnDatabase `json:"ownDatabases,omitempty"` // the oldest first

	// Feeds maps each advisory source named in Policy.Text to the hex SHA-256 of its feed. The
	// digest is "" if the centre has no copy yet.
	Feeds map[string]string `json:"feeds,omitempty"`
	// VulnDB names the advisory source that the centre serves at /vulndb. Other feeds may use the
	// same format, but must not be served to clients.
	VulnDB string `json:"vulndb,omitempty"`

	// Findings holds the facts on which the centre bases its decisions, keyed by module path. It is
	// set only in bundles; an edge requests the findings that it needs separately.
	Findings map[string]*guard.Findings `json:"findings,omitempty"`
	// TagsInLists is true if the bundle's lists carry the deleted tags, and Findings may lack some.
	TagsInLists bool `json:"tagsInLists,omitzero"`
}

// CheckProtocol returns an error if this release cannot enforce all of r.
func (r *Rules) CheckProtocol() error {
	if r.Needs > Protocol {
		return fmt.Errorf("the rules of the primary mirror need protocol %d, and this site has %d; upgrade modmirror here: %w",
			r.Needs, Protocol, artifact.ErrUnavailable)
	}
	return nil
}

// Policy is the centre's policy file, stripped of comments and of hold rules, which refuse a
// version while it is new. It is zero if the centre has no policy.
type Policy struct {
	Version int64  `json:"version"` // the version of the policy at the centre
	Text    string `json:"text"`
}

// Refusal describes a version that has been removed or blocked.
type Refusal struct {
	Module  string    `json:"module"`
	Version string    `json:"version"`
	Time    time.Time `json:"time"`
	Reason  string    `json:"reason"`
}

// At returns the refused version.
func (r Refusal) At() module.Version { return module.Version{Path: r.Module, Version: r.Version} }

// Decision is an operator's decision about a version that was stored as public before its module
// path was configured as private. The version is either adopted (the company published it) or
// disowned (a third party did).
type Decision struct {
	Module  string `json:"module"`
	Version string `json:"version"`
	Adopted bool   `json:"adopted"` // true if the version was adopted, false if it was disowned
}

// OwnDatabase identifies a checksum database that the centre itself signs.
type OwnDatabase struct {
	Key   string `json:"key"`            // the verifier key
	Ended bool   `json:"ended,omitzero"` // whether the centre has stopped signing with this key
	// Migrates is set if the centre replaces legacy records, so that an edge should fetch them again.
	Migrates bool `json:"migrates,omitzero"`
}

// document is the JSON form of [Rules].
type document struct {
	Rules
	Entries []privateEntry `json:"private,omitempty"`
}

// privateEntry is the JSON form of a [private.Entry].
type privateEntry struct {
	Match   string `json:"match"`
	Public  bool   `json:"public,omitzero"`
	Served  bool   `json:"served,omitzero"`
	Anyone  bool   `json:"anyone,omitzero"`
	Git     bool   `json:"git,omitzero"`
	Pages   bool   `json:"pages,omitzero"`
	Uploads bool   `json:"uploads,omitzero"`
}

func (e privateEntry) kind() private.SourceKind {
	switch {
	case e.Git:
		return private.FromGit
	case e.Uploads:
		return private.FromUploads
	}
	return private.FromProxy
}

// Encode returns the rules as indented JSON. Lists are sorted so that equal rules encode
// identically, except for Databases, OwnDatabases and Private, which keep their order.
func (r Rules) Encode() ([]byte, error) {
	d := document{Rules: r}
	d.Read = slices.Sorted(slices.Values(r.Read))
	d.Removals, d.Blocks = sortedRefusals(r.Removals), sortedRefusals(r.Blocks)
	d.Shadowed = slices.SortedFunc(slices.Values(r.Shadowed), func(a, b Decision) int {
		return cmp.Or(strings.Compare(a.Module, b.Module), strings.Compare(a.Version, b.Version))
	})
	for _, e := range r.Private {
		d.Entries = append(d.Entries, privateEntry{
			Match:   e.Match,
			Public:  e.Public,
			Served:  e.Served,
			Anyone:  e.Anyone,
			Git:     e.Kind == private.FromGit,
			Uploads: e.Kind == private.FromUploads,
			Pages:   e.Pages,
		})
	}

	body, err := json.MarshalIndent(d, "", " ")
	if err == nil && len(body) >= MaxBody {
		return nil, fmt.Errorf("the rules are larger than %d MiB", MaxBody>>20)
	}
	return append(body, '\n'), err
}

func sortedRefusals(list []Refusal) []Refusal {
	list = slices.Clone(list)
	for i := range list {
		list[i].Time = list[i].Time.UTC()
	}
	slices.SortFunc(list, func(a, b Refusal) int {
		return cmp.Or(strings.Compare(a.Module, b.Module), strings.Compare(a.Version, b.Version))
	})
	return list
}

// Decode parses the result of [Rules.Encode]. It ignores fields that a later release has added.
func Decode(body []byte) (Rules, error) {
	if len(body) > MaxBody {
		return Rules{}, fmt.Errorf("the rules are larger than %d MiB", MaxBody>>20)
	}

	var d document
	if err := json.Unmarshal(body, &d); err != nil {
		return Rules{}, fmt.Errorf("malformed rules: %w", err)
	}

	for _, e := range d.Entries {
		d.Private = append(d.Private, private.Entry{
			Match:  e.Match,
			Public: e.Public,
			Served: e.Served,
			Anyone: e.Anyone,
			Kind:   e.kind(),
			Pages:  e.Pages,
		})
	}
	if _, err := private.New(d.Private...); err != nil {
		return Rules{}, fmt.Errorf("malformed private entries in the rules: %w", err)
	}
	return d.Rules, nil
}
