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

// names lists the packages of one zip. It is not modified after it is built.
//
// A search scans the packages of all modules, so each module has one text with a line for each
// package: "directory\tname\tsynopsis\n". The name is empty if it is the last element of the path.
type names struct {
	version  *version
	zip      uint64    // see shortDigest
	lower    string    // the text in lower case
	capitals string    // a bit for each byte of lower, set if the letter there is a capital
	symbols  []symbols // the exported names for each line; nil in a public module
	cut      bool      // a limit has left out some packages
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

// text returns a part of the text in its original case.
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

// size returns the bytes that count against the limits.
func (n *names) size() int {
	size := len(n.lower) + len(n.capitals)
	for _, s := range n.symbols {
		size += s.size()
	}
	return size
}

// line is a package in the text of its module.
type line struct{ dir, name, synopsis string }

// cutLine returns the first package of text, and the other lines.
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

// read fills n with at most limit bytes about the packages in a zip.
func (n *names) read(ctx context.Context, p *pace, man artifact.Manifest, zip File, limit int) error {
	// A separate library keeps the index from displacing the cache of the pages.
	m, err := browse.NewLibrary(1<<20).Open(man.Module, man.Zip, zip, nil)
	var packages []browse.Package
	if err == nil {
		packages, err = m.Packages("")
	}
	if errors.Is(err, browse.ErrDirectory) || errors.Is(err, browse.ErrSyntax) { // another attempt would fail, too
		n.cut = true
		return nil
	}
	if err != nil {
		return err
	}

	var text strings.Builder
	private := n.version.entry.private.Load()
	for _, found := range packages {
		if module.CheckImportPath(found.Path) != nil { // it has no page
			continue
		}

		var exported symbols
		row := lineOf(found)
		size := len(row) * 9 / 8 // capitals takes one bit for each byte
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
