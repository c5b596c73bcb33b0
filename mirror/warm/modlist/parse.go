package modlist

import (
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/textfile"
)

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

// Parse adds the modules named in a go.sum, go.mod, go.work or plain list file to l. Errors are
// prefixed with the file name and line number. It reads no files, so data may be untrusted.
func (l *List) Parse(name string, data []byte) error { return l.parse(name, noDir, data) }

// noDir is the directory of input that is not a file. The paths in such input are not followed.
const noDir = ""

func (l *List) parse(name, dir string, data []byte) error {
	text, err := textfile.Decode(data)
	if err != nil {
		return fmt.Errorf("%s:%w", name, err)
	}

	lines := strings.Split(lineEnds.Replace(text), "\n")
	if i := slices.IndexFunc(lines, func(line string) bool { return len(line) > maxLine }); i >= 0 {
		return fmt.Errorf("%s:%d: the line is longer than %d KiB; are the line breaks missing?", name, i+1, maxLine>>10)
	}

	sides := splitConflicts(lines)
	for _, lines := range sides {
		if err := l.parseLines(name, dir, lines); err != nil {
			return errors.New(printable.Truncate(err.Error(), 600))
		}
	}
	return nil
}

// Git starts each section of a merge conflict, and ends the conflict, with these markers.
const (
	conflictOurs   = "<<<<<<<"
	conflictBase   = "|||||||"
	conflictTheirs = "======="
	conflictEnd    = ">>>>>>>"
)

// splitConflicts returns one file for each side of a merge conflict, or a single file if there is
// no conflict. Lines of the other side are blank, so line numbers stay the same.
func splitConflicts(lines []string) [][]string {
	ours, theirs := make([]string, len(lines)), make([]string, len(lines))
	lastMarker := conflictEnd // a file begins outside of any conflict
	for i, line := range lines {
		marker := line[:min(len(line), len(conflictEnd))]
		switch marker {
		case conflictOurs, conflictBase, conflictTheirs, conflictEnd:
			lastMarker = marker
			continue
		}

		if lastMarker == conflictEnd || lastMarker == conflictOurs {
			ours[i] = line
		}
		if lastMarker == conflictEnd || lastMarker == conflictTheirs {
			theirs[i] = line
		}
	}

	if slices.Equal(ours, theirs) {
		return [][]string{ours}
	}
	return [][]string{ours, theirs}
}

// parseLines first adds the go.sum lines, and blanks them. It then reads the remaining lines as a
// go.mod, a go.work or a list, depending on their content.
func (l *List) parseLines(name, dir string, lines []string) error {
	hasSums := false
	for i, line := range lines {
		if fields := words(line); len(fields) >= 3 && hashWord.MatchString(fields[2]) {
			where := fmt.Sprintf("%s:%d", name, i+1)
			if err := l.skipLine(where, l.addSumLine(fields, where)); err != nil {
				return err
			}
			hasSums = true
			lines[i] = ""
		}
	}

	rest := []byte(strings.Join(lines, "\n"))
	switch {
	case moduleLine.Match(rest):
		return l.addMod(name, dir, rest, hasSums)
	case workLine.Match(rest):
		return l.addWork(name, dir, rest)
	}
	return l.addList(name, lines)
}

// skipLine is [List.skipOrFail] for the error, if any, of the line at where.
// It fails if that line has exceeded [List.MaxVersions].
func (l *List) skipLine(where string, err error) error {
	if l.MaxVersions > 0 && len(l.Versions) > l.MaxVersions {
		return fmt.Errorf("%s: the input has more than %d versions; split it", where, l.MaxVersions)
	}
	if err == nil {
		return nil
	}
	return l.skipOrFail(fmt.Errorf("%s: %w", where, err))
}

// words splits a line into fields, ignoring a trailing comment.
func words(line string) []string {
	f := strings.Fields(line)
	if i := slices.IndexFunc(f, func(w string) bool { return w[0] == '#' || strings.HasPrefix(w, "//") }); i >= 0 {
		return f[:i]
	}
	return f
}

func (l *List) addSumLine(fields []string, where string) error {
	if len(fields) > 3 {
		return errors.New("a go.sum line has three words; is a line break missing?")
	}

	version, isMod := strings.CutSuffix(fields[1], "/go.mod")
	e, err := l.add(module.Version{Path: fields[0], Version: version})
	if err != nil {
		return err
	}
	e.Zip = e.Zip || !isMod

	hash, isH1 := strings.CutPrefix(fields[2], "h1:")
	if !isH1 {
		return nil // the go command also ignores other algorithms
	}
	if b, err := base64.StdEncoding.DecodeString(hash); err != nil || len(b) != sha256.Size {
		return fmt.Errorf("%q is not a go.sum hash; is the line truncated?", fields[2])
	}

	p := Pin{Kind: artifact.Zip, Sum: fields[2], Where: where}
	if isMod {
		p.Kind = artifact.Mod
	}
	if !e.Has(p.Kind, p.Sum) {
		e.Pins = append(e.Pins, p)
	}
	if len(e.Pins) > maxPins {
		return fmt.Errorf("%s@%s has more than %d different hashes", fields[0], version, maxPins)
	}
	return nil
}
