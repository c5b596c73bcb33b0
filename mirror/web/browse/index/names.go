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

// packageList is the searchable package list of one zip. It is immutable once built.
//
// A search scans the packages of all modules. To make that fast, the list is a single string with
// one line per package: "directory\tname\tsynopsis\n". The name is omitted if it equals the last
// element of the import path, or is "main".
type packageList struct {
	version   *version
	zip       uint64    // shortDigest of the zip
	lower     string    // the package list, in lower case
	capitals  string    // bitmap of the offsets in lower that were originally upper case
	symbols   []symbols // each package's exported identifiers; nil for a public module
	truncated bool      // some packages were omitted because of a limit
}

// noPackages is the empty package list, used for a module that has no indexed zip.
var noPackages = new(packageList)

// shortDigest returns the first 8 bytes of an artifact's digest.
func shortDigest(ref artifact.Ref) uint64 { return binary.BigEndian.Uint64(ref.Digest[:]) }

// setText stores text in lower case for searching, and records its capital letters for display.
func (n *packageList) setText(text string) {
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
func (n *packageList) text(from, to int) string {
	var b strings.Builder
	for i, c := range n.lower[from:to] {
		if n.isCapital(from + i) {
			c = unicode.ToUpper(c)
		}
		b.WriteRune(c)
	}
	return b.String()
}

// isCapital reports whether the letter at the given offset was originally upper case.
func (n *packageList) isCapital(offset int) bool {
	return offset/8 < len(n.capitals) && n.capitals[offset/8]&(1<<(offset%8)) != 0
}

// size returns the approximate memory use of n, in bytes.
func (n *packageList) size() int {
	size := len(n.lower) + len(n.capitals)
	for _, s := range n.symbols {
		size += s.size()
	}
	return size
}

// packageLine is one parsed line of a package list; see [packageList].
type packageLine struct{ dir, name, synopsis string }

// cutLine parses the first line of a package list, and also returns the remaining lines.
func cutLine(text string) (l packageLine, rest string) {
	field := func(end byte) string {
		i := strings.IndexByte(text, end)
		value := text[:i]
		text = text[i+1:]
		return value
	}

	l.dir = field('\t')
	l.name = field('\t')
	l.synopsis = field('\n')
	return l, text
}

// lineOf formats p as a line of a package list.
func lineOf(p browse.Package) string {
	if p.Name == path.Base(p.Path) || p.Name == "main" {
		p.Name = ""
	}

	synopsis := strings.Join(strings.Fields(strings.ToValidUTF8(p.Synopsis, "")), " ")
	return p.Dir + "\t" + p.Name + "\t" + synopsis + "\n"
}

// read builds the package list from a zip. It omits packages that do not fit into limit bytes.
func (n *packageList) read(ctx context.Context, p *throttle, man artifact.Manifest, zip File, limit int) error {
	// Use a throwaway Library, so that indexing does not evict entries from the web pages' cache.
	m, err := browse.NewLibrary(1<<20).Open(man.Module, man.Zip, zip, nil)
	var packages []browse.Package
	if err == nil {
		packages, err = m.Packages("")
	}
	// These errors would recur on every attempt, so keep an empty list instead of retrying.
	if errors.Is(err, browse.ErrDirectory) || errors.Is(err, browse.ErrSyntax) {
		n.truncated = true
		return nil
	}
	if err != nil {
		return err
	}

	var text strings.Builder
	private := n.version.entry.private.Load()
	for _, pkg := range packages {
		// Skip a package with an invalid import path. It has no web page for a result to link to.
		if module.CheckImportPath(pkg.Path) != nil {
			continue
		}

		var exported symbols
		row := lineOf(pkg)
		// Each byte of text takes 9 bits: 8 in n.lower and one in n.capitals.
		size := len(row) * 9 / 8
		if private && size <= limit {
			exported = symbolsOf(m, pkg)
			size += exported.size()
		}

		if size > limit {
			n.truncated = true
		} else {
			limit -= size
			text.WriteString(row)
			if private {
				n.symbols = append(n.symbols, exported)
			}
		}

		if err := p.pause(ctx); err != nil {
			return err
		}
	}

	n.setText(text.String())
	return nil
}
