// Package words tells a word from a fragment of another word, for the searches of packages and of
// the manual. All text must be in lower case.
package words

import (
	"iter"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Fit says how well a search term matches a text. Higher is better.
type Fit int

// The fits, with examples for the term "log".
const (
	None     Fit = iota
	Fragment     // catalog
	Start        // logrus
	Whole        // log, go-log, logs, logging
)

// endings turn an English word into another form of itself.
var endings = []string{"ing", "ion", "ers", "er", "ed", "es", "s", "e"}

// roots only look like another word with an ending: "differ" is no form of "diff".
var roots = []string{"differ", "header", "offer"}

// rootOf returns the root that word begins with, or "".
func rootOf(word string) string {
	for _, root := range roots {
		if strings.HasPrefix(word, root) {
			return root
		}
	}
	return ""
}

// Find yields the offset and fit of each occurrence of term in text.
func Find(text, term string) iter.Seq2[int, Fit] {
	return func(yield func(int, Fit) bool) {
		for at := 0; term != ""; at += len(term) {
			i := strings.Index(text[at:], term)
			at += i
			if i < 0 || !yield(at, fitAt(text, at, at+len(term))) {
				return
			}
		}
	}
}

// Best returns the best fit of term in text.
func Best(text, term string) (best Fit) {
	for _, fit := range Find(text, term) {
		best = max(best, fit)
		if best == Whole {
			break
		}
	}
	return best
}

func fitAt(text string, start, end int) Fit {
	if splitsWord(text, start) {
		return Fragment
	}

	if end-start < len(rootOf(text[start:])) {
		return Start
	}

	rest := text[end:End(text, end)]
	if len(rest) > 2 && rest[0] == text[end-1] { // the second g of "logging"
		rest = rest[1:]
	}
	if rest == "" || slices.Contains(endings, rest) {
		return Whole
	}
	return Start
}

// splitsWord reports whether offset i is between two letters, or between two digits.
func splitsWord(text string, i int) bool {
	before, _ := utf8.DecodeLastRuneInString(text[:i])
	after, _ := utf8.DecodeRuneInString(text[i:])
	return unicode.IsLetter(before) && unicode.IsLetter(after) || unicode.IsDigit(before) && unicode.IsDigit(after)
}

// End returns the end of the word that offset i splits, or i if it splits none.
func End(text string, i int) int {
	for splitsWord(text, i) {
		_, size := utf8.DecodeRuneInString(text[i:])
		i += size
	}
	return i
}

// Stem removes the ending of an English word, so that "revoking" also finds "revoked". It leaves
// short words and names with punctuation alone.
func Stem(word string) string {
	const minStem = 4
	if End(word, min(1, len(word))) < len(word) {
		return word
	}

	for _, ending := range endings {
		stem, ok := strings.CutSuffix(word, ending)
		if !ok || len(stem) < len(rootOf(word)) {
			continue
		}
		if len(stem) >= minStem || ending == "s" && len(word) == minStem {
			return stem
		}
	}
	return word
}
