package index

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

const maxSymbols = 8 // maximum number of symbols listed per hit

// Hit is one search result, which is either a module or a package.
type Hit struct {
	Module   string   `json:"module"`
	Private  bool     `json:"private"`
	Package  string   `json:"package,omitempty"` // import path; empty if the hit is the module itself
	Version  string   `json:"version,omitempty"` // the version from which the other fields were read
	Synopsis string   `json:"synopsis,omitempty"`
	Symbols  []string `json:"symbols,omitempty"` // the best matches, such as "Client.Do"
}

// Results is one page of search results.
type Results struct {
	Hits     []Hit
	Total    int // number of hits on all pages
	Pending  int // number of modules whose newest zip has not been indexed yet
	InBucket int // number of modules not indexed because their zip is only in the bucket
	Cut      int // number of modules only partly indexed because of a limit
}

// match is a compact form of Hit. Only the matches on the requested page become hits.
type match struct {
	entry        *entry
	packages     *packageList // the module's package list; nil if the hit has no package
	line, offset int32        // line number and byte offset of the package in that list
	rank         int32        // see rankOf
	// pathMatches is true if the module's path matches the query. The module is then a result even
	// if its packages cannot be shown.
	pathMatches bool
	// isNested is true for a package with the wanted name that lies deep in its module,
	// as in testify/assert/yaml. It is mostly a helper, and not the library that the user wants.
	isNested   bool
	privateUse int32 // number of visible private modules that require the module
	publicUse  int32 // the module's popularity; see entry.publicUses
}

// compareMatches orders matches by rank, then by nesting, popularity and path.
func compareMatches(a, b match) int {
	switch {
	case a.rank != b.rank:
		return int(a.rank - b.rank)
	case a.isNested && !b.isNested:
		return 1
	case b.isNested && !a.isNested:
		return -1
	case a.privateUse != b.privateUse:
		return int(b.privateUse - a.privateUse)
	case a.publicUse != b.publicUse:
		return int(b.publicUse - a.publicUse)
	case a.entry != b.entry:
		return strings.Compare(a.entry.path, b.entry.path)
	}
	return int(a.line - b.line)
}

// rankOf returns the sort key of a match; lower is better. Exact name matches come first, then words
// in private modules, words in public ones, and fragments of words. Internal packages of public
// modules come last, because users cannot import them.
func rankOf(quality int, private bool, dir string) int32 {
	// The ranks form five ranges. In the first, each quality has two ranks: an even one for
	// private modules, followed by an odd one for exact matches in public modules.
	const (
		firstInexactPublic = (2 + iota) * noMatch
		firstPrivateFragment
		firstPublicFragment
		firstInternal
	)

	isInternal := strings.Contains(dir, "internal") && strings.Contains("/"+dir+"/", "/internal/")
	switch {
	case private && quality >= fragmentInPath:
		return int32(firstPrivateFragment + quality)
	case private:
		return int32(2 * quality)
	case isInternal && quality != wholePath:
		return int32(firstInternal + quality)
	case quality >= fragmentInPath:
		return int32(firstPublicFragment + quality)
	case quality <= exactName:
		return int32(2*quality + 1)
	}
	return int32(firstInexactPublic + quality)
}

// topMatches collects the top matches, up to a given number. Keeping all of them would be wasteful,
// because a short word matches most packages.
type topMatches struct {
	size    int
	matches []match
	// isFull is true once matches[:size] has been filled and sorted. From then on, a new match that
	// ranks below matches[size-1] is discarded immediately.
	isFull bool
}

func (b *topMatches) add(m match) {
	if b.isFull && compareMatches(m, b.matches[b.size-1]) > 0 {
		return
	}

	b.matches = append(b.matches, m)
	if len(b.matches) == 2*b.size {
		b.matches = b.sorted()
		b.isFull = true
	}
}

func (b *topMatches) sorted() []match {
	slices.SortFunc(b.matches, compareMatches)
	return b.matches[:min(len(b.matches), b.size)]
}

// Search returns up to limit hits for text, starting at offset. All words must match, ignoring
// case. An empty query matches every module. Modules in order come first, in that order. The other
// hits follow by the quality of their match, and then by popularity.
func (x *Index) Search(r Reader, text string, order []string, offset, limit int) Results {
	fixedRanks := make(map[string]int32, len(order))
	for i, path := range order {
		fixedRanks[path] = int32(i - len(order))
	}

	x.mu.Lock()
	s := x.stateLocked()
	entries := s.entries
	votes := slices.Collect(maps.Values(s.votes))
	pending := slices.Collect(maps.Keys(s.pending))
	inBucket := slices.Collect(maps.Keys(s.inBucket))
	x.mu.Unlock()

	res := Results{Pending: x.countVisible(r, pending), InBucket: x.countVisible(r, inBucket)}
	q := parseQuery(text)
	uses := privateUses(r, votes)
	top := topMatches{size: offset + limit}

	var found []match
	for _, e := range entries {
		// Check access to a private module before matching it. Otherwise the response time could
		// reveal whether a hidden module matches.
		private := e.private.Load()
		packages := e.packages.Load()
		if e.last.Load() == nil || private && !r.MayRead(e.path) {
			continue
		}

		if packages != noPackages && packages.version.gone.Load() {
			packages = noPackages
		}
		if packages.truncated && (!private || r.MayDownload(packages.version.module())) {
			res.Cut++
		}

		found = x.filterVisible(r, q.matches(found[:0], e, packages))
		if len(found) == 0 {
			continue
		}

		privateUse, publicUse := int32(uses[e.requirers.Load()]), int32(e.publicUses())
		for _, m := range found {
			m.privateUse, m.publicUse = privateUse, publicUse
			m.rank = cmp.Or(fixedRanks[e.path], m.rank)
			top.add(m)
		}
		res.Total += len(found)
	}

	page := top.sorted()
	for _, m := range page[min(offset, len(page)):] {
		if x.confirm(r, s, &m) {
			res.Hits = append(res.Hits, m.hit(q))
		} else {
			res.Total--
		}
	}
	return res
}

func (x *Index) countVisible(r Reader, entries []*entry) (count int) {
	for _, e := range entries {
		if x.isModuleVisible(r, e) {
			count++
		}
	}
	return count
}

// matches returns the matches within one module, using the empty slice found as its buffer. The
// module and its root package count as a single match, which comes last.
func (q query) matches(found []match, e *entry, packages *packageList) []match {
	private := e.private.Load()
	moduleQuality := q.matchModule(e)
	const noLine = -1 // sorts before the module's packages
	module := match{entry: e, line: noLine, pathMatches: moduleQuality != noMatch}

	if q.mayMatch(packages) {
		rest := packages.lower
		for i := int32(0); rest != ""; i++ {
			var pkg packageLine
			offset := int32(len(packages.lower) - len(rest))
			pkg, rest = cutLine(rest)

			var exported *symbols
			if packages.symbols != nil {
				exported = &packages.symbols[i]
			}

			quality := q.matchPackage(&pkg, exported)
			if pkg.dir == "" {
				moduleQuality = min(moduleQuality, quality)
			} else if quality != noMatch {
				found = append(found, match{
					entry: e, packages: packages, line: i, offset: offset,
					rank:     rankOf(quality, private, pkg.dir),
					isNested: quality == exactName && strings.Contains(pkg.dir, "/"),
				})
			}
		}
	}

	// If the query is an import path inside this module but no package matched, show the module
	// anyway. The package may exist in a version other than the indexed one.
	isPathInside := len(q) == 1 && q[0].hasModulePrefix
	if moduleQuality == noMatch && len(found) == 0 && isPathInside {
		moduleQuality = wordInPath
		module.pathMatches = true
	}
	if moduleQuality == noMatch {
		return found
	}

	if strings.HasPrefix(packages.lower, "\t") { // an empty directory field means that there is a root package
		module.packages = packages
		module.line = 0
	}
	module.rank = rankOf(moduleQuality, private, "")
	return append(found, module)
}

// filterVisible filters one module's matches down to those that the reader may see.
func (x *Index) filterVisible(r Reader, found []match) []match {
	if len(found) == 0 {
		return found
	}

	e, packages := found[0].entry, found[0].packages
	module := found[len(found)-1]
	private := e.private.Load()
	switch {
	case !private && !r.MayRead(e.path): // Search has already checked this for a private module
		return found[:0]
	case packages != nil && (!private || r.MayDownload(packages.version.module())):
		return found
	case module.pathMatches && x.showsAny(r, e): // show the module without its packages
		module.packages = nil
		return append(found[:0], module)
	}
	return found[:0]
}

// confirm reports whether a match should still be shown. A public version may have been refused
// since it was indexed. In that case confirm queues the module for reindexing, strips the package
// details from m, and keeps the match only if the module path itself matches. The check is too slow
// for all matches, so Search applies it only to the requested page.
func (x *Index) confirm(r Reader, s *state, m *match) bool {
	if m.packages == nil || m.entry.private.Load() || r.MayDownload(m.packages.version.module()) {
		return true
	}

	x.mu.Lock()
	s.pending[m.entry]++
	x.mu.Unlock()

	m.packages = nil
	return m.pathMatches
}

// hit expands m into a search result.
func (m match) hit(q query) Hit {
	h := Hit{Module: m.entry.path, Private: m.entry.private.Load()}
	n := m.packages
	if n == nil {
		return h
	}

	_, rest := cutLine(n.lower[m.offset:])
	l, _ := cutLine(n.text(int(m.offset), len(n.lower)-len(rest)))
	h.Version, h.Synopsis = n.version.name, l.synopsis
	if l.dir != "" {
		h.Package = h.Module + "/" + l.dir
	}
	if n.symbols != nil {
		h.Symbols = n.symbols[m.line].find(q, maxSymbols)
	}
	return h
}
