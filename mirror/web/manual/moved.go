package manual

import (
	_ "embed"
	"strings"
	"sync"
)

//go:embed moved.txt
var movedText string

// move records the new location of a page or section from an earlier release. Browsers do not send
// URL fragments, so the server cannot redirect a link to a section. Instead, each page includes its
// list of moves, and manual.js follows the one that applies.
type move struct {
	Anchor string // the old anchor, or "" for the whole page
	To     string // the new location, as "page" or "page#anchor"
}

// moves returns the entries of moved.txt, keyed by the old page name.
var moves = sync.OnceValue(func() map[string][]move {
	all := map[string][]move{}
	for line := range strings.Lines(movedText) {
		if from, to, ok := strings.Cut(line, " "); ok && from != "#" {
			name, anchor, _ := strings.Cut(from, "#")
			all[name] = append(all[name], move{anchor, strings.TrimSpace(to)})
		}
	}
	return all
})

// successorOf returns the page that has replaced the named page of an earlier release, or nil.
func successorOf(name string) *page {
	for _, m := range moves()[name] {
		if m.Anchor == "" {
			to, _, _ := strings.Cut(m.To, "#")
			return pageNamed(to)
		}
	}
	return nil
}
