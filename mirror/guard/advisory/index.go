// Package advisory keeps feeds of security advisories up to date, and says which advisories affect
// a module version.
//
// A feed is a URL or a file with entries in the OSV format (ossf.github.io/osv-schema): a zip of
// JSON files, a JSON array, or a sequence of JSON objects. Entries of other ecosystems are ignored.
//
//	{"id": "MAL-2026-1", "affected": [{"package": {"ecosystem": "Go", "name": "example.com/m"}, "versions": ["1.4.1"]}]}
//
// Promises:
//
//   - Only configured feeds are fetched.
//   - A copy is in force whole or not at all, and is durable before that. After a crash the old or
//     the new copy is in force.
//   - If a feed is down, malformed or empty, or has lost 40 % of its entries, the last good copy
//     stays in force, with an alarm.
//   - A node that cannot read a feed takes the copy of another node. No clocks are compared.
//   - [Feeds.Match] never waits for a lock, the disk or the network.
package advisory

import (
	"cmp"
	"regexp"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact/names"
)

// Advisory is the part of an OSV entry that the mirror keeps. Its texts are bounded and have no
// control characters. Callers must not change it.
type Advisory struct {
	ID        string    `json:"id"`
	Summary   string    `json:"summary,omitempty"`
	Aliases   []string  `json:"aliases,omitempty"`
	Published time.Time `json:"published,omitzero"`
	Malicious bool      `json:"malicious"` // its id or an alias begins with MAL-, or it has CWE-506
}

// Index is one immutable copy of a feed. A nil Index is empty.
type Index struct {
	// spans holds the affected version ranges, keyed by canonical module path. Ranges from the same
	// advisory are adjacent.
	spans      map[string][]span
	points     map[point]*point // interned versions; only used while the feed is parsed
	all        []*packed        // the advisories that are not withdrawn
	entries    int              // number of entries about Go modules, including withdrawn ones
	size       int              // estimated memory use in bytes
	unreadable []unreadable
	modified   time.Time // when the newest entry was modified
	digest     string    // SHA-256 of the feed
	vulndb     *vulnDB   // nil unless the feed is a Go vulnerability database
}

// span is an interval of affected versions.
type span struct {
	from, to *point // the bounds; the zero point means no bound
	closed   bool   // the upper bound itself is affected too
	// custom is true if the range comes from the advisory's custom_ranges field. Its versions may
	// not exist in any module proxy.
	custom   bool
	advisory *packed
}

// packed is a compact form of Advisory that needs half the memory. Only the few advisories that
// match a version are ever unpacked.
type packed struct {
	text       string // the ID, summary and aliases, separated by newlines
	published  int64  // Unix seconds
	malicious  bool
	unreadable bool // whether the advisory has a malformed module path or version
	unpacked   atomic.Pointer[Advisory]
}

func pack(a *Advisory) *packed {
	return &packed{
		text:      strings.Join(append([]string{a.ID, a.Summary}, a.Aliases...), "\n"),
		published: a.Published.Unix(),
		malicious: a.Malicious,
	}
}

// unpack returns the Advisory. All calls return the same pointer, so callers can compare pointers.
func (p *packed) unpack() *Advisory {
	if p.unpacked.Load() == nil {
		lines := strings.Split(p.text, "\n")
		p.unpacked.CompareAndSwap(nil, &Advisory{
			ID:        lines[0],
			Summary:   lines[1],
			Aliases:   lines[2:],
			Published: time.Unix(p.published, 0).UTC(),
			Malicious: p.malicious,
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

// point is a version prepared for fast comparison. Some modules have hundreds of advisories, so
// parsing the version for each comparison would be too slow.
type point struct {
	rank    uint64 // the major, minor and patch numbers, packed into one sortable integer
	version string
}

// pointOf converts a canonical version to a point. The major, minor and patch numbers each take 20
// bits of the rank. If a number overflows, it and the following numbers are set to the maximum.
// Versions that tie as a result are ordered by semver.Compare.
func pointOf(version string) point {
	const bits, most = 20, 1<<20 - 1
	p := point{version: version}
	i := len("v")
	overflow := false

	for range 3 {
		n := uint64(0)
		for ; i < len(version) && '0' <= version[i] && version[i] <= '9'; i++ {
			n = min(n*10+uint64(version[i]-'0'), most)
		}

		overflow = overflow || n == most
		if overflow {
			n = most
		}
		p.rank = p.rank<<bits | n
		i++ // skip the dot
	}
	return p
}

func (p point) compare(q point) int {
	if p.rank != q.rank {
		return cmp.Compare(p.rank, q.rank)
	}
	return semver.Compare(p.version, q.version)
}

func (s *span) contains(p point) bool {
	if s.to.version != "" {
		if order := p.compare(*s.to); order > 0 || order == 0 && !s.closed {
			return false
		}
	}
	return s.from.version == "" || p.compare(*s.from) >= 0
}

// Len returns the number of entries about Go modules, including withdrawn ones.
func (x *Index) Len() int {
	if x == nil {
		return 0
	}
	return x.entries
}

var toolchainVersion = regexp.MustCompile(`^v0\.0\.1-go(\d+\.\d+)(\.\d+)?(?:(rc|beta)(\d+))?\.`)

// Match returns the advisories that affect a canonical version. Those about "stdlib" and
// "toolchain" affect golang.org/toolchain. All spellings of a path match alike; see package names.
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
	return strings.TrimSuffix("v"+m[1]+cmp.Or(m[2], ".0")+"-"+m[3]+"."+m[4], "-.")
}

func (x *Index) match(found []*Advisory, path, version string) []*Advisory {
	spans, p := x.spans[path], pointOf(version)
	for i := range spans {
		s := &spans[i]
		if s.contains(p) && (len(found) == 0 || found[len(found)-1] != s.advisory.unpack()) {
			found = append(found, s.advisory.unpack())
		}
	}
	return found
}
