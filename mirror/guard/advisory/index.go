// Package advisory keeps feeds of security advisories up to date, and reports which advisories
// affect a module version.
//
// A feed is a URL or a file with entries in the OSV format (ossf.github.io/osv-schema): a zip of
// JSON files, a JSON array, or a sequence of JSON objects. Entries of other ecosystems are ignored.
//
//	{"id": "MAL-2026-1",
//	 "affected": [{"package": {"ecosystem": "Go", "name": "example.com/m"}, "versions": ["1.4.1"]}]}
//
// Promises:
//
//   - Only configured feeds are fetched.
//   - A new copy of a feed takes effect atomically, and only after it is safely on disk. After a
//     crash, the node uses either the old copy or the new one.
//   - If a feed is down, malformed or empty, or has lost 40% of its entries, the node raises an
//     alarm and keeps using the last good copy.
//   - A node that cannot read a feed copies it from another node. This does not depend on the
//     nodes' clocks being in sync.
//   - [Feeds.Match] never waits for a refresh or the network.
//   - [Rights] decide which advisories a client sees, on every page and route.
package advisory

import (
	"cmp"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact/names"
)

// Advisory is the part of an OSV entry that the mirror keeps. Its strings have a limited length
// and no control characters. Callers must not change it.
type Advisory struct {
	ID        string    `json:"id"`
	Summary   string    `json:"summary,omitempty"`
	Aliases   []string  `json:"aliases,omitempty"`
	Published time.Time `json:"published,omitzero"`
	Malicious bool      `json:"malicious"` // its id or an alias begins with MAL-, or it has CWE-506
	Severity  Severity  `json:"severity,omitzero"`

	modules []string // canonical paths of all modules that it is about; see [Rights]
}

// Index is one immutable copy of a feed. A nil Index is empty.
type Index struct {
	// spans holds the affected version ranges, keyed by canonical module path. Ranges from the same
	// advisory are adjacent.
	spans     map[string][]span
	points    map[point]*point  // interned versions; only used while the feed is parsed
	all       []*packedAdvisory // the advisories that are not withdrawn
	entries   int               // number of entries about Go modules, including withdrawn ones
	size      int               // estimated memory use in bytes
	malformed []malformedEntry
	modified  time.Time // when the newest entry was modified
	digest    string    // SHA-256 of the feed
	vulndb    *vulnDB   // nil unless the feed is a Go vulnerability database

	misspelt      int    // number of entries whose ecosystem probably should be Go
	firstMisspelt string // the id and the ecosystem of the first one
}

// packedAdvisory is a compact form of Advisory that needs half the memory. Only the few advisories
// that match a version are ever unpacked.
type packedAdvisory struct {
	text      string // the ID, summary and aliases, separated by newlines
	modules   string // module paths, separated by newlines
	published int64  // Unix seconds
	severity  Severity
	malicious bool
	hasVector bool // whether the advisory has a CVSS vector
	malformed bool // whether the advisory has a malformed module path or version
	unpacked  atomic.Pointer[Advisory]
}

func pack(a *Advisory) *packedAdvisory {
	return &packedAdvisory{
		text:      strings.Join(append([]string{a.ID, a.Summary}, a.Aliases...), "\n"),
		published: a.Published.Unix(),
		malicious: a.Malicious,
		severity:  a.Severity,
	}
}

// unpack returns the Advisory. All calls return the same pointer, so callers can compare pointers.
func (p *packedAdvisory) unpack() *Advisory {
	if p.unpacked.Load() == nil {
		lines := strings.Split(p.text, "\n")
		p.unpacked.CompareAndSwap(nil, &Advisory{
			ID:        lines[0],
			Summary:   lines[1],
			Aliases:   lines[2:],
			Published: time.Unix(p.published, 0).UTC(),
			Malicious: p.malicious,
			Severity:  p.severity,
			modules:   strings.Fields(p.modules),
		})
	}
	return p.unpacked.Load()
}

func newIndex() *Index { return &Index{spans: map[string][]span{}, points: map[point]*point{}} }

// intern returns the shared copy of p, or of the zero point if p is nil.
func (x *Index) intern(p *point) *point {
	if p == nil {
		p = &point{}
	}
	if x.points[*p] == nil {
		x.points[*p] = p
	}
	return x.points[*p]
}

// Len returns the number of entries about Go modules, including withdrawn ones.
func (x *Index) Len() int {
	if x == nil {
		return 0
	}
	return x.entries
}

var toolchainVersion = regexp.MustCompile(`^v0\.0\.1-go(\d+\.\d+)(\.\d+)?(?:(rc|beta)(\d+))?\.`)

// Match returns the advisories that affect a canonical version. Advisories for "stdlib" and
// "toolchain" affect golang.org/toolchain. Paths are compared in their [names.Canonical] form.
func (x *Index) Match(path, version string) []*Advisory {
	if x == nil {
		return nil
	}

	found := x.match(nil, names.Canonical(path), version)
	if release := goRelease(path, version); release != "" {
		found = x.match(found, stdlib, release)
	}
	return found
}

// stdlib is the module path under which advisories about Go itself are indexed.
const stdlib = "stdlib"

// goRelease converts a version of golang.org/toolchain to the form that advisories use:
// v0.0.1-go1.26.3.linux-amd64 becomes v1.26.3. It returns "" for other modules.
func goRelease(path, version string) string {
	if path != "golang.org/toolchain" {
		return ""
	}

	m := toolchainVersion.FindStringSubmatch(version)
	if m == nil {
		return ""
	}

	majorMinor, patch := m[1], cmp.Or(m[2], ".0")
	stage, number := m[3], m[4] // "rc" and "1" in go1.26rc1
	if stage == "" {
		return "v" + majorMinor + patch
	}
	return "v" + majorMinor + patch + "-" + stage + "." + number
}

// match appends the advisories that affect a version to found.
func (x *Index) match(found []*Advisory, path, version string) []*Advisory {
	spans, p := x.spans[path], pointOf(version)
	for i := range spans {
		s := &spans[i]
		if !s.contains(p) {
			continue
		}
		// The ranges of an advisory are adjacent, so a duplicate can only be the last one found.
		a := s.advisory.unpack()
		if len(found) == 0 || found[len(found)-1] != a {
			found = append(found, a)
		}
	}
	return found
}
