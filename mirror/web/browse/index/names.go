package index

import (
	"context"
	"encoding/binary"
	"errors"
	"path"
	"strings"
	"unicode"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
)

// A names value is the searchable package list of one zip. It is immutable once built.
//
// A search scans the packages of all modules. To make that fast, the list is a single string with
// one line per package: "directory\tname\tsynopsis\n". The name is omitted if it equals the last
// element of the import path.
type names struct {
	version  *version
	zip      uint64    // shortDigest of the zip
	lower    string    // the package list, in lower case
	capitals string    // bitmap of the offsets in lower that were originally upper case
	symbols  []symbols // each package's exported identifiers; nil for a public module
	cut      bool      // some packages were omitted because of a limit
}

var noNames = new(names)

func shortDigest(ref artifact.Ref) uint64 { return binary.BigEndian.Uint64(ref.Digest[:]) }

func (n *names) setText(text string) {
	n.lower = strings.Clone(fold(text))

	capitals := make([]byte, (len(text)+7)/8)
	for i, c := range text {
		if unicode.IsUpper(c) {
			capitals[i/8] |= 1 << (i % 8)
		}
	}
	n.capitals = strings.TrimRight(string(capitals), "\x00")
}

// text returns n.lower[from:to] with its original capitalization restored.
func (n *names) text(from, to int) string {
	var b strings.Builder
	for i, c := range n.lower[from:to] {
		if at := from + i; at/8 < len(n.capitals) && n.capitals[at/8]&(1<<(at%8)) != 0 {
			c = unicode.ToUpper(c)
		}
		b.WriteRune(c)
	}
	return b.String()
}

// size returns the approximate memory use of n, in bytes.
func (n *names) size() int {
	size := len(n.lower) + len(n.capitals)
	for _, s := range n.symbols {
		size += s.size()
	}
	return size
}

// line is one parsed line of a package list; see [names].
type line struct{ dir, name, synopsis string }

// cutLine parses the first line of a package list, and also returns the remaining lines.
func cutLine(text string) (l line, rest string) {
	field := func(end byte) string {
		i := strings.IndexByte(text, end)
		value := text[:i]
		text = text[i+1:]
		return value
	}

	l = line{field('\t'), field('\t'), field('\n')}
	return l, text
}

func lineOf(p browse.Package) string {
	if p.Name == path.Base(p.Path) || p.Name == "main" {
		p.Name = ""
	}

	synopsis := strings.Join(strings.Fields(strings.ToValidUTF8(p.Synopsis, "")), " ")
	return p.Dir + "\t" + p.Name + "\t" + synopsis + "\n"
}

// read builds the package list from a zip. It omits packages that do not fit into limit bytes.
func (n *names) read(ctx context.Context, p *pace, man artifact.Manifest, zip File, limit int) error {
	// Use a throwaway Library, so that indexing does not evict entries from the web pages' cache.
	m, err := browse.NewLibrary(1<<20).Open(man.Module, man.Zip, zip, nil)
	var packages []browse.Package
	if err == nil {
		packages, err = m.Packages("")
	}
	if errors.Is(err, browse.ErrDirectory) || errors.Is(err, browse.ErrSyntax) { // permanent, so don't retry
		n.cut = true
		return nil
	}
	if err != nil {
		return err
	}

	var text strings.Builder
	private := n.version.entry.private.Load()
	for _, found := range packages {
		if module.CheckImportPath(found.Path) != nil { // there would be no page for a search result to link to
			continue
		}

		var exported symbols
		row := lineOf(found)
		// Each byte of text costs one extra bit, which records whether it was a capital letter.
		size := len(row) * 9 / 8
		if private && size <= limit {
			exported = symbolsOf(m, found)
			size += exported.size()
		}

		if size > limit {
			n.cut = true
		} else {
			limit -= size
			text.WriteString(row)
			if private {
				n.symbols = append(n.symbols, exported)
			}
		}

		if err := p.rest(ctx); err != nil {
			return err
		}
	}

	n.setText(text.String())
	return nil
}
