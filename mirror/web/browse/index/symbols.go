package index

import (
	"slices"
	"strings"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/words"
)

// symbols holds a package's exported identifiers in a form that is fast to search.
type symbols struct {
	pkg string // the name of the package
	// all contains the identifiers delimited by newlines, as in "\nClient\nClient.Do\n". lower is a
	// lower-case copy with the same byte offsets.
	all, lower string
}

func symbolsOf(m *browse.Module, p browse.Package) symbols {
	var list strings.Builder
	if names, err := m.ExportedNames(p.Dir); err == nil { // on error, its path and synopsis are still searchable
		for _, name := range names {
			list.WriteString("\n" + name)
		}
	}

	all := list.String() + "\n"
	return symbols{pkg: p.Name, all: all, lower: fold(all)}
}

// size estimates the memory used by s, in bytes.
func (s symbols) size() int { return 64 + 2*len(s.all) }

// match reports how well a search word matches the package's exported identifiers.
func (s symbols) match(word string) int {
	name := s.unqualified(word)
	switch {
	case !strings.Contains(s.lower, name):
		return noMatch
	case strings.Contains(s.lower, "\n"+name+"\n"), strings.Contains(s.lower, "."+name+"\n"):
		return exactSymbol
	}

	for at, fit := range words.Find(s.lower, name) {
		isCapital := s.all[at] != s.lower[at]
		if fit >= words.Start || isCapital {
			return startInSymbol
		}
	}
	return fragmentInSymbol
}

// unqualified strips the package qualifier from a search word. In package auth, "auth.client"
// becomes "client".
func (s symbols) unqualified(word string) string {
	if qualifier, name, _ := strings.Cut(word, "."); name != "" && strings.EqualFold(qualifier, s.pkg) {
		if !strings.Contains(s.lower, word) { // keep the qualifier if it matches a type, as in Auth.Client
			return name
		}
	}
	return word
}

// find returns at most limit symbols that contain one of the words. Exact matches come first.
func (s symbols) find(q query, limit int) (found []string) {
	// Try each word as a whole identifier, then as the name of a method or field, then as a prefix,
	// and finally as any substring. Each pair is the text required before and after the word.
	for _, around := range [][2]string{{"\n", "\n"}, {".", "\n"}, {"\n", ""}, {"", ""}} {
		for _, w := range q {
			pattern := around[0] + s.unqualified(w.text) + around[1]
			for at := 0; len(found) < limit; {
				i := strings.Index(s.lower[at:], pattern)
				if i < 0 {
					break
				}

				// Expand the match to its whole line, and continue the search after that line.
				start := strings.LastIndexByte(s.lower[:at+i+1], '\n') + 1
				at = start + strings.IndexByte(s.lower[start:], '\n')
				if name := s.all[start:at]; !slices.Contains(found, name) {
					found = append(found, name)
				}
			}
		}
	}
	return found
}
