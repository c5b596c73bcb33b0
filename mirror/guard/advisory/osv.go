package advisory

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"runtime"
	"slices"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/names"
	"modmirror/mirror/base/printable"
)

// entry is the subset of the OSV schema that the mirror uses.
type entry struct {
	ID, Summary, Details           string
	Published, Modified, Withdrawn string
	Aliases                        []string
	Affected                       []affectedPackage
	Severity                       json.RawMessage // CVSS vectors
	Specific                       struct {
		CWEs     json.RawMessage `json:"cwe_ids"` // the schema does not specify a type
		Severity json.RawMessage
	} `json:"database_specific"`

	Vulns []*entry // the OSV API wraps entries in this field
}

type affectedPackage struct {
	Package  struct{ Ecosystem, Name, Purl string }
	Versions []string
	Ranges   []versionRange
	Severity json.RawMessage // CVSS vectors, if they differ between packages
	Specific json.RawMessage `json:"ecosystem_specific"` // the schema does not specify a type
}

type versionRange struct {
	Type   string
	Events []event
}

// isNotGo reports whether the affected package is something other than a Go module. Handwritten
// entries may omit the ecosystem, which then defaults to Go.
func (a affectedPackage) isNotGo() bool {
	ecosystem := cmp.Or(strings.TrimSpace(a.Package.Ecosystem), "Go")
	return a.name() == "" || len(a.name()) > maxName || !strings.EqualFold(ecosystem, "Go")
}

// pathEcosystems are the other ecosystems of the OSV schema whose names can look like module paths.
var pathEcosystems = []string{"swifturl", "git", "packagist"}

// mayMeanGo reports whether a package of another ecosystem is probably a Go module, as with "golang".
func (a affectedPackage) mayMeanGo() bool {
	ecosystem := strings.ToLower(strings.TrimSpace(a.Package.Ecosystem))
	if ecosystem == "" || ecosystem == "go" || len(a.name()) > maxName || slices.Contains(pathEcosystems, ecosystem) {
		return false
	}

	path := pathOf(a.name())
	return strings.HasPrefix(ecosystem, "go") || strings.Contains(path, "/") && module.CheckPath(path) == nil
}

type event struct {
	Introduced, Fixed string
	Last              string `json:"last_affected"`
}

// maxIndex bounds the estimated memory of one Index, in bytes.
const maxIndex = 96 << 20

// The estimated memory use of the parts of an Index, in bytes, not counting their main strings.
const (
	advisoryCost   = 200
	aliasCost      = 80
	spanCost       = 100
	malformedCost  = 48
	vulnDBFileCost = 100
)

// grow adds n bytes to the estimated size of the index, and fails if that exceeds maxIndex.
func (x *Index) grow(n int) error {
	x.size += n
	if x.size > maxIndex {
		return fmt.Errorf("the advisories need more than %d MiB of memory: %w", maxIndex>>20, errTooLarge)
	}
	return nil
}

// collectEvery is the number of entries parsed between forced garbage collections. During a
// refresh, both the old and the new index are in memory. By default, the runtime would let the
// parser's garbage grow to their combined size.
const collectEvery = 4000

// add indexes an OSV entry, ignoring any affected packages that are not Go modules.
func (x *Index) add(e *entry) error {
	if e == nil {
		return nil
	}
	for _, wrapped := range e.Vulns {
		if err := x.add(wrapped); err != nil {
			return err
		}
	}

	if i := slices.IndexFunc(e.Affected, affectedPackage.mayMeanGo); i >= 0 && e.Withdrawn == "" {
		x.misspelt++
		if x.misspelt == 1 {
			x.firstMisspelt = fmt.Sprintf("%s with %.40q", oneLine(e.ID, 64), e.Affected[i].Package.Ecosystem)
		}
	}

	e.Affected = slices.DeleteFunc(e.Affected, affectedPackage.isNotGo)
	if len(e.Affected) == 0 {
		return nil
	}
	if e.ID == "" {
		return errors.New("an entry has no id")
	}

	x.entries++
	if x.entries%collectEvery == 0 {
		runtime.GC()
	}
	if t := timeOf(e.Modified); t.After(x.modified) {
		x.modified = t
	}
	if e.Withdrawn != "" {
		return nil
	}

	adv := e.advisory()
	compact := pack(adv)
	compact.hasVector = e.hasVector()
	x.all = append(x.all, compact)

	var paths []string
	for _, a := range e.Affected {
		path := pathOf(a.name())
		paths = append(paths, path)
		if err := x.addSpans(compact, path, a); err != nil {
			return err
		}
	}
	if err := x.addModules(compact, paths); err != nil {
		return err
	}
	return x.grow(advisoryCost + len(adv.Summary) + aliasCost*len(adv.Aliases))
}

// addModules records that an advisory is about the given modules.
func (x *Index) addModules(adv *packedAdvisory, paths []string) error {
	all := append(strings.Fields(adv.modules), paths...)
	slices.Sort(all)

	before := len(adv.modules)
	adv.modules = strings.Join(slices.Compact(all), "\n")
	return x.grow(len(adv.modules) - before)
}

// addSpans adds the version ranges of one module that an advisory affects.
func (x *Index) addSpans(adv *packedAdvisory, path string, a affectedPackage) error {
	spans, ok := a.spans()
	validPath := path == stdlib || module.CheckPath(path) == nil
	if !ok || !validPath {
		adv.malformed = true
		x.malformed = append(x.malformed, malformedEntry{path: path, advisory: adv})
		x.size += malformedCost + len(path)
	}

	for _, s := range spans {
		s.advisory = adv
		s.from, s.to = x.intern(s.from), x.intern(s.to)
		x.spans[path] = append(x.spans[path], s)
		if err := x.grow(spanCost + len(path) + len(s.from.version) + len(s.to.version)); err != nil {
			return err
		}
	}
	return nil
}

func (e *entry) advisory() *Advisory {
	const (
		maxIDLen      = 64
		maxSummaryLen = 200
		maxAliases    = 8
	)

	a := &Advisory{
		ID:        oneLine(e.ID, maxIDLen),
		Summary:   oneLine(cmp.Or(e.Summary, e.Details), maxSummaryLen),
		Published: timeOf(cmp.Or(e.Published, e.Modified)),
		Severity:  ParseSeverity(string(bytes.Trim(e.Specific.Severity, `"`))),
	}
	for _, alias := range e.Aliases[:min(len(e.Aliases), maxAliases)] {
		a.Aliases = append(a.Aliases, oneLine(alias, maxIDLen))
	}

	// CWE-506 is the weakness "Embedded Malicious Code".
	a.Malicious = IsMalwareID(a.ID) || slices.ContainsFunc(e.Aliases, IsMalwareID) ||
		bytes.Contains(e.Specific.CWEs, []byte(`"CWE-506"`))
	return a
}

// IsMalwareID reports whether the id of an advisory marks it as one about malware.
func IsMalwareID(id string) bool { return strings.HasPrefix(strings.ToUpper(id), "MAL-") }

// oneLine returns s as a single line of plain text, truncated to limit bytes.
func oneLine(s string, limit int) string {
	// Shorten s before splitting it. The result of strings.Fields can take eight times as much
	// memory as its input.
	s = strings.TrimSpace(s)
	s = s[:min(len(s), 16*limit)]

	s = strings.Join(strings.Fields(s), " ")
	return strings.Clone(printable.Truncate(printable.Text(s), limit))
}

// timeOf parses a timestamp or a date. It returns the zero time for malformed input, so that a bad
// date does not invalidate an advisory.
func timeOf(s string) time.Time {
	t, err := time.Parse(time.RFC3339, s)
	if err != nil {
		t, _ = time.Parse(time.DateOnly, s[:min(len(s), len(time.DateOnly))])
	}
	return t.UTC()
}

// maxName is the maximum length of a module path or a version, in bytes. Longer ones can be
// ignored, because clients cannot request them.
const maxName = 2 << 10

// name returns the name of the package, which some entries give only as a package URL.
func (a affectedPackage) name() string {
	purl, ok := strings.CutPrefix(a.Package.Purl, "pkg:golang/")
	if a.Package.Name != "" || !ok {
		return a.Package.Name
	}
	if plain, err := url.PathUnescape(purl); err == nil {
		return plain
	}
	return purl
}

// pathOf converts the package name in an advisory to a canonical module path. It also accepts
// repository and documentation URLs, which some authors use instead.
func pathOf(name string) string {
	name = strings.TrimSpace(name)
	if rest, ok := strings.CutPrefix(name, "git@"); ok {
		name = strings.Replace(rest, ":", "/", 1)
	} else if strings.Contains(name, "://") {
		name = names.OfURL(name)
	}
	if end := strings.IndexAny(name, "@#?"); end > 0 {
		name = name[:end]
	}

	path := strings.TrimPrefix(names.Canonical(strings.TrimRight(name, "/.")), "pkg.go.dev/")
	if path == "toolchain" {
		return stdlib
	}
	if strings.HasPrefix(path, "www.github.com/") {
		return path[len("www."):]
	}
	return path
}
