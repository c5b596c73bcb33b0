// Package modlist reads the files that name the module versions of a build: go.sum, go.mod,
// go.work, and lists.
//
// The content decides how a file is read, not its name. Any file may have go.sum lines, so "cat
// go.mod go.sum" is a valid input.
//
//	example.com/a v1.0.0 h1:…         go.sum: the zip
//	example.com/a v1.0.0/go.mod h1:…  go.sum: the go.mod
//	example.com/a v1.0.0              a list from "go list -m all", also with "=> replacement"
//	example.com/tool@latest           a list: a module with its dependencies
//	example.com/m/cmd/x/...@latest    a list: the module of a package, with its dependencies
//
// Files may be UTF-8 or UTF-16, with a byte-order mark and any line endings. If a file contains a
// merge conflict, both sides are read.
package modlist

import (
	"encoding/base64"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/modfile"
	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/textfile"
)

// List collects the module versions found in one or more input files. The zero List is empty.
type List struct {
	Versions   map[module.Version]*Entry
	Mains      []*modfile.File  // go.mod files
	Roots      []module.Version // modules listed as path@query, such as example.com/tool@latest
	Toolchains []string         // such as go1.26.1

	// Skip is called with the error for each unreadable file or line, after which reading
	// continues. If Skip is nil, reading stops at the first error.
	Skip func(error)
}

// Package is the suffix that marks a path in [List.Roots] as a package path, not a module path.
const Package = "/..."

// Entry holds what the files say about one version.
type Entry struct {
	Zip  bool  // a build needs the zip, not only the go.mod
	Pins []Pin // the distinct hashes from the version's go.sum lines
}

// Pin is the hash in a go.sum line.
type Pin struct {
	Kind  artifact.Kind // Mod or Zip
	Sum   string
	Where string // where the hash first appears, as "file:line"
}

// Sorted returns the keys of Versions in order.
func (l *List) Sorted() []module.Version {
	all := slices.Collect(maps.Keys(l.Versions))
	module.Sort(all)
	return all
}

// Compare checks modSum and zipSum against the go.sum hashes in e, and describes each mismatch. The
// holder argument, such as "the mirror", says in those messages where the sums came from. The
// second result is false if the go.mod or the zip has go.sum hashes and matches none of them. e may
// be nil.
func (e *Entry) Compare(holder, modSum, zipSum string) (differences []string, usable bool) {
	if e == nil {
		return nil, true
	}

	usable = true
	for _, p := range e.Pins {
		file, sum := "go.mod", modSum
		if p.Kind == artifact.Zip {
			file, sum = "zip", zipSum
		}
		if p.Sum != sum {
			differences = append(differences,
				fmt.Sprintf("the %s in %s has %s, and %s has %s", file, holder, sum, p.Where, p.Sum))
			usable = usable && e.Has(p.Kind, sum)
		}
	}
	return differences, usable
}

// Has reports whether a go.sum line has this hash. e may be nil.
func (e *Entry) Has(k artifact.Kind, sum string) bool {
	return e != nil && slices.ContainsFunc(e.Pins, func(p Pin) bool { return p.Kind == k && p.Sum == sum })
}

// lineEnds normalizes line endings. It also removes byte order marks, which can appear in the
// middle of concatenated files.
var lineEnds = strings.NewReplacer("\r\n", "\n", "\r", "\n", "\ufeff", "")

var (
	hashWord   = regexp.MustCompile(`^h[0-9]+:`)
	moduleLine = regexp.MustCompile(`(?m)^\s*module[ \t"(]`)
	workLine   = regexp.MustCompile(`(?m)^\s*(use[ \t(]|go[ \t]+1)`)
)

const (
	maxLine = 16 << 10 // maximum line length in bytes
	maxPins = 32       // maximum hashes per version; normally there are two, for go.mod and zip
)

// Parse adds the content of a file. Errors are prefixed with the file name and line number.
func (l *List) Parse(name string, data []byte) error {
	text, err := textfile.Decode(data)
	if err != nil {
		return fmt.Errorf("%s:%w", name, err)
	}

	lines := strings.Split(lineEnds.Replace(text), "\n")
	if i := slices.IndexFunc(lines, func(line string) bool { return len(line) > maxLine }); i >= 0 {
		return fmt.Errorf("%s:%d: the line is longer than %d KiB; are the line ends missing?", name, i+1, maxLine>>10)
	}

	sides := splitConflicts(lines)
	for _, lines := range sides {
		if err := l.parseLines(name, lines); err != nil {
			return errors.New(artifact.Truncate(err.Error(), 600))
		}
	}
	return nil
}

// splitConflicts returns one file for each side of a merge conflict, or a single file if there is
// no conflict. Lines of the other side are blank, so line numbers stay the same.
func splitConflicts(lines []string) [][]string {
	ours, theirs := make([]string, len(lines)), make([]string, len(lines))
	// section is the first character of the most recent conflict marker. It starts as '>', which
	// ends a conflict, because the file begins outside of one.
	section := byte('>')
	for i, line := range lines {
		switch marker := line[:min(len(line), 7)]; marker {
		case "<<<<<<<", "|||||||", "=======", ">>>>>>>":
			section = marker[0]
			continue
		}

		if section == '>' || section == '<' {
			ours[i] = line
		}
		if section == '>' || section == '=' {
			theirs[i] = line
		}
	}

	if slices.Equal(ours, theirs) {
		return [][]string{ours}
	}
	return [][]string{ours, theirs}
}

func (l *List) parseLines(name string, lines []string) error {
	for i, line := range lines {
		if f := words(line); len(f) >= 3 && hashWord.MatchString(f[2]) {
			where := fmt.Sprintf("%s:%d", name, i+1)
			if err := l.addSum(f, where); err != nil {
				return fmt.Errorf("%s: %w", where, err)
			}
			lines[i] = ""
		}
	}

	switch rest := []byte(strings.Join(lines, "\n")); {
	case moduleLine.Match(rest):
		return l.addMod(name, rest)
	case workLine.Match(rest):
		return l.addWork(name, rest)
	}

	// The output of "go list -m all" begins with the main modules, which have no version.
	mayBeMain := slices.ContainsFunc(lines, func(line string) bool { return len(words(line)) > 1 })
	for i, line := range lines {
		f := words(line)
		isMain := mayBeMain && len(f) == 1 && module.CheckImportPath(f[0]) == nil
		if len(f) == 0 || isMain {
			continue
		}

		mayBeMain = false
		if err := l.addListed(f); err != nil {
			return fmt.Errorf("%s:%d: %w", name, i+1, err)
		}
	}
	return nil
}

// words splits a line into fields, ignoring a trailing comment.
func words(line string) []string {
	f := strings.Fields(line)
	if i := slices.IndexFunc(f, func(w string) bool { return w[0] == '#' || strings.HasPrefix(w, "//") }); i >= 0 {
		return f[:i]
	}
	return f
}

func (l *List) addSum(f []string, where string) error {
	if len(f) > 3 {
		return errors.New("a go.sum line has three words; is a line end missing?")
	}

	version, isMod := strings.CutSuffix(f[1], "/go.mod")
	e, err := l.add(module.Version{Path: f[0], Version: version}, !isMod)
	if err != nil {
		return err
	}

	hash, isH1 := strings.CutPrefix(f[2], "h1:")
	if !isH1 {
		return nil // the go command also ignores other algorithms
	}
	if b, err := base64.StdEncoding.DecodeString(hash); err != nil || len(b) != 32 {
		return fmt.Errorf("%q is not a go.sum hash; is the line cut short?", f[2])
	}

	p := Pin{artifact.Zip, f[2], where}
	if isMod {
		p.Kind = artifact.Mod
	}
	if !e.Has(p.Kind, p.Sum) {
		e.Pins = append(e.Pins, p)
	}
	if len(e.Pins) > maxPins {
		return fmt.Errorf("%s@%s has more than %d different hashes", f[0], version, maxPins)
	}
	return nil
}

func (l *List) addListed(f []string) error {
	if i := slices.Index(f, "=>"); i >= 0 && i+1 < len(f) {
		f = f[i+1:]
		if modfile.IsDirectoryPath(f[0]) {
			return nil
		}
	}

	path, query, _ := strings.Cut(f[0], "@")
	switch {
	case len(f) == 2:
		_, err := l.add(module.Version{Path: f[0], Version: f[1]}, true)
		return err
	case len(f) != 1 || query == "":
		return fmt.Errorf("%.80q is not a go.sum line, MODULE VERSION or MODULE@VERSION", strings.Join(f, " "))
	}

	if _, err := module.EscapeVersion(query); err != nil {
		return err
	}
	if err := module.CheckPath(strings.TrimSuffix(path, Package)); err != nil {
		return err
	}

	l.Roots = append(l.Roots, module.Version{Path: path, Version: query})
	return nil
}

func (l *List) add(mv module.Version, zip bool) (*Entry, error) {
	if err := Check(mv); err != nil {
		return nil, err
	}

	if l.Versions == nil {
		l.Versions = map[module.Version]*Entry{}
	}
	e := l.Versions[mv]
	if e == nil {
		e = &Entry{}
		l.Versions[mv] = e
	}
	e.Zip = e.Zip || zip
	return e, nil
}

// Check returns an error unless mv is a valid module path with a canonical version.
func Check(mv module.Version) error {
	if err := module.Check(mv.Path, mv.Version); err != nil {
		return err
	}
	if c := module.CanonicalVersion(mv.Version); c != mv.Version {
		return fmt.Errorf("%s: write the version as %s", mv, c)
	}
	return nil
}
