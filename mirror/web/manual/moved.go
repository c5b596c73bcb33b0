package manual

import (
	_ "embed"
	"strings"
	"sync"
)

//go:embed moved.txt
var movedText string

// move says where a page or section of an earlier release is today. A browser does not send the
// anchor of a URL, so the page lists its moves, and manual.js follows the one that applies.
type move struct {
	Anchor string // the old anchor; "": the page as a whole
	To     string // "page" or "page#anchor"
}

// moves has the lines of moved.txt by the name of the old page.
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

// successorOf returns the page that replaces a former one, or nil.
func successorOf(name string) *page {
	for _, m := range moves()[name] {
		if m.Anchor == "" {
			to, _, _ := strings.Cut(m.To, "#")
			return pageNamed(to)
		}
	}
	return nil
}
