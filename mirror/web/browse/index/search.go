package index

import (
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"
)

const (
	maxWords   = 8
	maxSymbols = 8 // of one hit
)

// Hit is a module, or a package of a private module.
type Hit struct {
	Module   string   `json:"module"`
	Private  bool     `json:"private"`
	Package  string   `json:"package,omitempty"` // import path; "": the hit is the module
	Version  string   `json:"version,omitempty"` // of Package, Synopsis and Symbols
	Synopsis string   `json:"synopsis,omitempty"`
	Symbols  []string `json:"symbols,omitempty"` // the best matches, such as "Client.Do"
}

// Results is a page of hits.
type Results struct {
	Hits    []Hit
	Total   int // on all pages
	Pending int // private modules whose newest zip is not read yet
	Cut     int // private modules whose names exceed the limits
}

// How well a hit matches, from best to worst.
const (
	wholePath = iota
	exactName // the last element of a path, or an exported name
	pathStart // also the module of an import path
	inPath
	inSymbol
	inSynopsis
	noMatch
)

// match is a hit before it is known to be on the page.
type match struct {
	entry   *entry
	names   *names // nil: only the module path matches
	pkg     *pkg
	quality int
}

// Search returns at most limit hits for text, from offset on. All words of text must match, in
// either case. Exact matches come first, then private modules. The text "" matches every module.
func (x *Index) Search(r Reader, text string, offset, limit int) (res Results) {
	words := wordsOf(text)
	var ranks [2 * noMatch][]match
	// The rights to private modules are checked before the text, so the time does not tell of a match.
	for _, m := range x.privateModules() {
		if !r.MayRead(m.entry.path) {
			continue
		}
		if m.pending && x.isShown(r, m.entry) {
			res.Pending++
		} else if m.names.cut && r.MayDownload(m.names.version) {
			res.Cut++
		}
		for _, found := range x.matchPrivate(r, m, words) {
			rank := rankOf(found.quality, true)
			ranks[rank] = append(ranks[rank], found)
		}
	}
	x.mu.Lock()
	entries := x.stateLocked().byPathLocked()
	x.mu.Unlock()
	for _, e := range entries {
		if e.private.Load() || e.newest.Load() == nil {
			continue
		}
		if quality := matchModule(e.lower, words); quality != noMatch && r.MayRead(e.path) {
			rank := rankOf(quality, false)
			ranks[rank] = append(ranks[rank], match{entry: e})
		}
	}
	for _, matches := range ranks {
		from := min(max(offset-res.Total, 0), len(matches))
		for _, m := range matches[from:min(from+limit-len(res.Hits), len(matches))] {
			res.Hits = append(res.Hits, m.hit(words))
		}
		res.Total += len(matches)
	}
	return res
}

// rankOf returns the place of a match in the results: exact matches, other private ones, the rest.
func rankOf(quality int, private bool) int {
	switch {
	case quality <= exactName && private:
		return 2 * quality
	case quality <= exactName:
		return 2*quality + 1
	case private:
		return quality + pathStart
	}
	return quality + noMatch
}

// matchPrivate returns the matches in a module to whose path the reader has the right.
func (x *Index) matchPrivate(r Reader, m privateModule, words []string) []match {
	matches := []match{{entry: m.entry, quality: matchModule(m.entry.lower, words)}}
	byPath := matches[0]
	for i := range m.names.packages {
		p := &m.names.packages[i]
		if p.Dir != "" && len(words) == 0 {
			break
		}
		found := match{m.entry, m.names, p, p.match(words)}
		switch {
		case found.quality == noMatch:
		case p.Dir == "":
			matches[0] = found
		case found.quality <= exactName, matchPath(m.entry.lower, words) == noMatch,
			matchPath(fold(p.Dir), words) != noMatch, len(p.find(words, 1)) > 0:
			matches = append(matches, found) // it does not match just because its module does
		}
	}
	if (len(matches) > 1 || matches[0].pkg != nil) && !r.MayDownload(m.names.version) {
		matches = []match{byPath}
	}
	if own := matches[0]; own.quality == noMatch || own.pkg == nil && x.newestFor(r, m.entry) == nil {
		return matches[1:]
	}
	return matches
}

func (m match) hit(words []string) Hit {
	h := Hit{Module: m.entry.path, Private: m.entry.private.Load()}
	if p := m.pkg; p != nil {
		h.Version, h.Synopsis, h.Symbols = m.names.version.Version, p.Synopsis, p.find(words, maxSymbols)
		if p.Dir != "" {
			h.Package = p.Path
		}
	}
	return h
}

// wordsOf returns the words of a query in lower case. It reduces a pasted URL, command, import or
// line of a go.mod to its path.
func wordsOf(text string) (words []string) {
	text, _, _ = strings.Cut(fold(text), " //")
	fields := strings.Fields(text)
	for _, w := range fields {
		w = strings.TrimPrefix(strings.TrimPrefix(strings.Trim(w, `"`), "https://"), "http://")
		if before, _, _ := strings.Cut(w, "@"); before != "" {
			w = before
		}
		isVersion := len(words) > 0 && semver.Canonical(w) != "" && strings.Count(w, ".") >= 2
		if w = strings.TrimPrefix(w, "pkg.go.dev/"); w != "" && !isVersion && len(words) < maxWords {
			words = append(words, w)
		}
	}
	keywords := []string{"go", "require", "import"}
	if n := len(words); n > 1 && strings.Contains(words[n-1], "/") && slices.Contains(keywords, words[0]) {
		return words[n-1:]
	}
	return words
}

// fold returns s in lower case, with each letter at the same offset.
func fold(s string) string {
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); utf8.RuneLen(lower) == utf8.RuneLen(r) {
			return lower
		}
		return r
	}, s)
}

func matchModule(lower string, words []string) int {
	if len(words) == 1 && strings.HasPrefix(words[0], lower) && strings.HasPrefix(words[0][len(lower):], "/") {
		return pathStart
	}
	return matchPath(lower, words)
}

func matchPath(lower string, words []string) int {
	for _, w := range words {
		if !strings.Contains(lower, w) {
			return noMatch
		}
	}
	if len(words) != 1 {
		return inPath
	}
	switch unversioned, _, _ := module.SplitPathVersion(lower); {
	case lower == words[0]:
		return wholePath
	case unversioned == words[0], path.Base(unversioned) == words[0]:
		return exactName
	case strings.HasPrefix(lower, words[0]):
		return pathStart
	}
	return inPath
}

func (p *pkg) match(words []string) int {
	quality := matchPath(p.lowerPath, words)
	if quality <= exactName || len(words) == 0 {
		return quality
	}
	worst := inSymbol
	for _, w := range words {
		name := p.unqualified(w)
		if strings.Contains(p.lowerSymbols, name) {
			follows := func(before string) bool { return strings.Contains(p.lowerSymbols, before+name+"\n") }
			if len(words) == 1 && (follows("\n") || follows(".")) {
				return exactName
			}
		} else if strings.Contains(p.lowerSynopsis, w) {
			worst = inSynopsis
		} else if !strings.Contains(p.lowerPath, w) {
			return noMatch
		}
	}
	return min(quality, worst)
}

// unqualified returns "client" for "auth.client" in package auth.
func (p *pkg) unqualified(word string) string {
	if qualifier, name, _ := strings.Cut(word, "."); name != "" && strings.EqualFold(qualifier, p.Name) {
		if !strings.Contains(p.lowerSymbols, word) { // a type may be named like its package
			return name
		}
	}
	return word
}

// find returns at most limit symbols that contain one of the words. Exact matches come first.
func (p *pkg) find(words []string, limit int) (found []string) {
	for _, around := range [][2]string{{"\n", "\n"}, {".", "\n"}, {"\n", ""}, {"", ""}} {
		for _, w := range words {
			pattern := around[0] + p.unqualified(w) + around[1]
			for at := 0; len(found) < limit; {
				i := strings.Index(p.lowerSymbols[at:], pattern)
				if i < 0 {
					break
				}
				start := strings.LastIndexByte(p.lowerSymbols[:at+i+1], '\n') + 1
				at = start + strings.IndexByte(p.lowerSymbols[start:], '\n')
				if name := p.symbols[start:at]; !slices.Contains(found, name) {
					found = append(found, name)
				}
			}
		}
	}
	return found
}
