package index

import (
	"cmp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/mod/semver"

	"modmirror/mirror/web/words"
)

const maxWords = 8

// The quality of a match, from best to worst.
const (
	wholePath     = iota // the query equals a module path or an import path
	exactName            // the query equals a package name, or the last elements of a path
	exactSymbol          // the query equals an exported identifier
	wordInPath           // the query is a word in a path or a package name
	startInPath          // the query starts such a word
	startInSymbol        // the query starts a word in an exported identifier, as "client" in NewClient
	wordInSynopsis
	startInSynopsis
	fragmentInPath // from here on, the query is inside another word, as "log" in "catalog"
	fragmentInSymbol
	fragmentInSynopsis
	noMatch
)

// The quality of a match, by [words.Fit].
var (
	pathQuality     = [...]int{noMatch, fragmentInPath, startInPath, wordInPath}
	synopsisQuality = [...]int{noMatch, fragmentInSynopsis, startInSynopsis, wordInSynopsis}
)

// query is a parsed search query. A result must match all of its words.
type query []word

type word struct {
	text      string
	lastSlash int // offset of the last slash, or -1

	// matchModule sets the fields below for the module being searched, and matchPackage reads them.
	// For example, for the word "chi/middleware" and the module example.com/chi, dir is
	// "middleware".
	inModule        int    // how well the word matches the module path
	dir             string // the part of the word that follows the module path, if any
	hasModulePrefix bool   // the word starts with the whole module path
}

func parseQuery(text string) (q query) {
	for _, w := range wordsOf(text) {
		q = append(q, word{text: w, lastSlash: strings.LastIndexByte(w, '/')})
	}
	return q
}

// wordsOf returns the words of a query in lower case. It reduces a pasted URL, command, import or
// line of a go.mod to its path.
func wordsOf(text string) (words []string) {
	text, _, _ = strings.Cut(fold(text), " //")
	fields := strings.Fields(text)
	for _, w := range fields {
		w = strings.Trim(w, "\"'`#")
		w = strings.TrimPrefix(strings.TrimPrefix(w, "https://"), "http://")
		if before, _, _ := strings.Cut(w, "@"); before != "" {
			w = before
		}

		isVersion := len(words) > 0 && semver.Canonical(w) != "" && strings.Count(w, ".") >= 2
		w = strings.TrimPrefix(w, "pkg.go.dev/")
		if w != "" && !isVersion && len(words) < maxWords {
			words = append(words, w)
		}
	}

	// For a line such as "go get example.com/m", keep only the path.
	keywords := []string{"go", "require", "import"}
	if n := len(words); n > 1 && strings.Contains(words[n-1], "/") && slices.Contains(keywords, words[0]) {
		return words[n-1:]
	}
	return words
}

// fold converts s to lower case while preserving byte offsets. Letters whose UTF-8 length would
// change are left alone.
func fold(s string) string {
	return strings.Map(func(r rune) rune {
		if lower := unicode.ToLower(r); utf8.RuneLen(lower) == utf8.RuneLen(r) {
			return lower
		}
		return r
	}, s)
}

// endsWith is like strings.HasSuffix, but matches only whole path elements.
func endsWith(path, end string) bool {
	return strings.HasSuffix(path, end) && (len(path) == len(end) || path[len(path)-len(end)-1] == '/')
}

// matchModule returns how well e's module path matches, and prepares q for calls to matchPackage.
// Users often omit the major version, so "chi/middleware" also matches in the module chi/v5.
func (q query) matchModule(e *entry) int {
	unversioned := e.lowerPath[:e.unversionedLen]
	quality := wordInPath
	for i := range q {
		w := &q[i]
		w.dir = ""
		w.hasModulePrefix = false
		w.inModule = pathQuality[words.Best(e.lowerPath, w.text)]
		quality = max(quality, w.inModule)

		// Split the word at each slash, from the right, until the left part is a suffix of the
		// module path.
		for slash := w.lastSlash; slash > 0 && w.dir == ""; slash = strings.LastIndexByte(w.text[:slash], '/') {
			left := w.text[:slash]
			if strings.HasSuffix(e.lowerPath, left) || strings.HasSuffix(unversioned, left) {
				w.dir = w.text[slash+1:]
				w.hasModulePrefix = left == e.lowerPath
			}
		}
	}

	switch {
	case len(q) != 1 || quality == noMatch:
		return quality // only a single word can match exactly
	case e.lowerPath == q[0].text:
		return wholePath
	case endsWith(unversioned, q[0].text), endsWith(e.lowerPath, q[0].text):
		return exactName
	}
	return quality
}

// mentions reports whether the query mentions module e by name. For example, both "chi" and
// "chi/middleware" mention example.com/chi.
func (q query) mentions(e *entry) bool {
	unversioned := e.lowerPath[:e.unversionedLen]
	name := unversioned[strings.LastIndexByte(unversioned, '/')+1:]
	return slices.ContainsFunc(q, func(w word) bool {
		at := strings.Index(w.text+"/", name+"/")
		return at >= 0 && endsWith(unversioned, w.text[:at+len(name)]) || strings.HasPrefix(w.text+"/", e.lowerPath+"/")
	})
}

// mayMatch reports whether any package in n could match q. It is a cheap filter that lets a search
// skip most modules.
func (q query) mayMatch(n *packageList) bool {
	if n.symbols != nil {
		return len(q) > 0
	}

	found := false
	for i := range q {
		if strings.Contains(n.lower, cmp.Or(q[i].dir, q[i].text)) {
			found = true
		} else if q[i].inModule == noMatch {
			return false
		}
	}
	return found
}

// matchPackage returns how well a package matches. At least one word must match the package itself,
// and not just the path of its module.
func (q query) matchPackage(l *packageLine, exported *symbols) int {
	worst := wholePath
	matchesItself := false
	for i := range q {
		w := &q[i]
		inName := w.matchName(l)
		if exported != nil {
			inName = min(inName, exported.match(w.text))
		}
		quality := min(inName, synopsisQuality[words.Best(l.synopsis, w.text)])

		// Many synopses name their module, which does not make each of its packages a result.
		if inName != noMatch || w.inModule == noMatch || l.dir == "" {
			matchesItself = true
		}
		if len(q) > 1 {
			quality = min(quality, w.inModule)
		}
		if quality == noMatch {
			return noMatch
		}
		worst = max(worst, quality)
	}

	if !matchesItself {
		return noMatch
	}
	return worst
}

// matchName returns how well w matches the directory or name of a package.
func (w *word) matchName(l *packageLine) int {
	switch {
	case w.hasModulePrefix && w.dir != "" && l.dir == w.dir:
		return wholePath
	case w.dir != "" && l.dir == w.dir, l.name == w.text, endsWith(l.dir, w.text):
		return exactName
	case w.dir != "" && strings.HasPrefix(l.dir, w.dir):
		return startInPath
	}
	return pathQuality[max(words.Best(l.dir, w.text), words.Best(l.name, w.text))]
}
