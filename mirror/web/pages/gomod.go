package pages

import (
	"regexp"
	"strings"
	"sync"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
)

const maxGoModShown = 256 << 10 // go.mod files above this size in bytes are not displayed

// goMod is a go.mod file prepared for display, with its requirements turned into links. Every
// requirement is linked, so the links do not reveal which modules are stored.
type goMod struct {
	Stored   bool
	TooLarge bool
	Go       string // the version in the go directive
	Requires int
	Spans    []span

	size int // estimated bytes of memory
}

// span is a piece of text with its link, if it has one.
type span struct{ Text, URL string }

// versionedPath matches a path and a version, as in a require, exclude or replace directive.
var versionedPath = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`"?([A-Za-z0-9][\w.~/-]*)"?[ \t]+"?(v[0-9][\w.+-]*)"?`)
})

// parseGoMod prepares a stored go.mod for display. The caller sets tooLarge if the file was too
// large to read.
func parseGoMod(data []byte, tooLarge bool) goMod {
	g := goMod{Stored: true, TooLarge: tooLarge || len(data) > maxGoModShown}
	if f, err := gomod.Parse(data); err == nil {
		g.Go, g.Requires = f.Go, len(f.Require)
	}
	if g.TooLarge {
		return g
	}

	text := markdown.Decode(data)
	offset := 0 // offset of the first byte not yet added to g.Spans
	for _, at := range versionedPath().FindAllStringSubmatchIndex(text, -1) {
		path, version := text[at[2]:at[3]], text[at[4]:at[5]]
		if module.Check(path, version) == nil {
			start, end := at[0], at[1]
			link := span{Text: text[start:end], URL: layout.ModuleURL(path, module.CanonicalVersion(version))}
			g.Spans = append(g.Spans, span{Text: text[offset:start]}, link)
			offset = end
		}
	}
	g.Spans = append(g.Spans, span{Text: strings.TrimRight(text[offset:], "\n")})

	g.size = 2*len(text) + 64*len(g.Spans)
	return g
}
