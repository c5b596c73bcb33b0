package layout

import (
	"net/url"
	"regexp"
	"strings"
	"unicode"
)

// escapedName matches a word with the escapes that a person's name has in the catalog.
var escapedName = regexp.MustCompile(`[\w.@+:/-]*(%[0-9A-F]{2}[\w.@+:/-]*)+`)

// ReadableName returns the name of a client or an actor with its apostrophes and accents, as in
// "person o'brien@example.com". A name with other escapes keeps them all, because spaces, invisible
// characters and letters of other scripts could make it look like another person's name.
func ReadableName(name string) string {
	return escapedName.ReplaceAllStringFunc(name, func(word string) string {
		plain, err := url.PathUnescape(word)
		if err != nil || strings.ContainsFunc(plain, couldMislead) {
			return word
		}
		return plain
	})
}

func couldMislead(r rune) bool {
	const lastAccented = 'ž' // of Latin Extended-A
	isPlainLetter := r <= lastAccented && unicode.IsLetter(r)
	return !isPlainLetter && !strings.ContainsRune("0123456789'._@+-:/", r)
}
