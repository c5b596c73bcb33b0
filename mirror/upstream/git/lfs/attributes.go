package lfs

import (
	"archive/zip"
	"context"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"modmirror/mirror/base/bounded"
)

// This file reads the attribute "filter" from the .gitattributes files of a zip
// (git-scm.com/docs/gitattributes). A node that takes uploads may have no git to do that.

// maxRuleBytes limits the size of all .gitattributes files of one zip. The rest is ignored.
const maxRuleBytes = 4 << 20

// rule is a line of a .gitattributes file that decides the attribute "filter".
type rule struct {
	pattern []string // the elements of a path, relative to the file's directory
	isLFS   bool
}

// FindUnresolved returns the name of a file that a .gitattributes file of the zip marks as LFS, and
// that is still a pointer. It returns "" if there is none. All names in the zip begin with prefix.
func FindUnresolved(ctx context.Context, z *zip.Reader, prefix string) (string, error) {
	rules, err := readRules(z, prefix)
	if err != nil {
		return "", err
	}
	if len(rules) == 0 {
		return "", nil
	}

	for _, f := range z.File {
		if !MayBePointer(f.UncompressedSize64) {
			continue
		}
		text, err := bounded.ReadStart(f.Open, maxPointer)
		if err != nil {
			return "", err
		}

		name := strings.TrimPrefix(f.Name, prefix)
		if _, isPointer := Parse(text); isPointer && isMarked(rules, name) {
			return name, nil
		}
		if ctx.Err() != nil {
			return "", context.Cause(ctx)
		}
	}
	return "", nil
}

// readRules returns the rules of a zip by their directory, which is "" for the root.
func readRules(z *zip.Reader, prefix string) (map[string][]rule, error) {
	rules, left := map[string][]rule{}, int64(maxRuleBytes)
	for _, f := range z.File {
		dir, file := path.Split(strings.TrimPrefix(f.Name, prefix))
		if file != ".gitattributes" {
			continue
		}

		text, err := bounded.ReadStart(f.Open, left)
		if err != nil {
			return nil, err
		}
		left -= int64(len(text))
		if parsed := parseRules(string(text)); len(parsed) > 0 {
			rules[strings.TrimSuffix(dir, "/")] = parsed
		}
	}
	return rules, nil
}

// ruleLine matches a pattern, which may be quoted, and its attributes.
var ruleLine = regexp.MustCompile(`^\s*("(?:\\.|[^"\\])*"|[^#\s]\S*)\s+(.*)`)

// globSyntax translates a pattern for [path.Match]. "git lfs track" writes a space as that class.
var globSyntax = strings.NewReplacer("[[:space:]]", "[ \t]", "[!", "[^")

func parseRules(text string) (rules []rule) {
	setsLFS := map[string]bool{"filter=lfs": true} // also has the macros that decide the filter
	for line := range strings.Lines(strings.TrimPrefix(text, "\ufeff")) {
		match := ruleLine.FindStringSubmatch(line)
		if match == nil {
			continue
		}

		var isLFS, decides bool
		for attribute := range strings.FieldsSeq(match[2]) {
			value, isKnown := setsLFS[attribute]
			name, _, _ := strings.Cut(strings.TrimLeft(attribute, "-!"), "=")
			if isKnown || name == "filter" {
				isLFS, decides = value, true
			}
		}

		macro, isMacro := strings.CutPrefix(match[1], "[attr]")
		switch {
		case !decides:
		case isMacro:
			setsLFS[macro] = isLFS
		default:
			rules = append(rules, rule{pattern: parsePattern(match[1]), isLFS: isLFS})
		}
	}
	return rules
}

func parsePattern(pattern string) []string {
	if unquoted, err := strconv.Unquote(pattern); err == nil && pattern[0] == '"' {
		pattern = unquoted
	}

	switch {
	case !strings.Contains(pattern, "/"):
		pattern = "**/" + pattern
	case strings.HasSuffix(pattern, "/**"):
		pattern += "/*"
	}
	return strings.Split(globSyntax.Replace(strings.TrimPrefix(pattern, "/")), "/")
}

// isMarked reports whether a file has filter=lfs. The last matching rule of the nearest directory wins.
func isMarked(rules map[string][]rule, name string) bool {
	elems := strings.Split(name, "/")
	for depth := range slices.Backward(elems) {
		for _, r := range slices.Backward(rules[strings.Join(elems[:depth], "/")]) {
			if r.matches(elems[depth:]) {
				return r.isLFS
			}
		}
	}
	return false
}

// matches reports whether the rule applies to a path. "**" stands for any number of its elements.
func (r rule) matches(elems []string) bool {
	reached := make([]bool, len(elems)+1) // whether the pattern so far matches that many elements
	reached[0] = true

	for _, glob := range r.pattern {
		if glob == "**" {
			for i := range elems {
				reached[i+1] = reached[i+1] || reached[i]
			}
			continue
		}

		for i, elem := range slices.Backward(elems) {
			ok, _ := path.Match(glob, elem) // like git, let a malformed pattern match nothing
			reached[i+1] = reached[i] && ok
		}
		reached[0] = false
	}
	return reached[len(elems)]
}
