package textfile

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

var yamlLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^line (\d+): `) })

// yamlCause describes a syntax mistake that the values of our files invite, and how to fix it. Module
// patterns begin with *, version ranges with >, and IPv6 addresses with [.
type yamlCause struct {
	line *regexp.Regexp // matches a line with the mistake
	hint string
}

var yamlCauses = sync.OnceValue(func() []yamlCause {
	return []yamlCause{
		{
			line: regexp.MustCompile("(^ *- +|: +|[\\[{,] *)([*@`%&!]|[>|] *[=v\\d])"),
			hint: "quote a value that begins with * > | ! & % or @",
		},
		{
			line: regexp.MustCompile(`: +\[[^\]]*\][^\s,}]`),
			hint: "quote a value that begins with [",
		},
	}
})

// itemAfterEmptyList matches "key: []" with a list item below it, and any comments between them.
var itemAfterEmptyList = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[\w-]+: +\[ *\](\s*#.*\n)*\s*^ *- `)
})

// ExplainYAML describes err, a syntax error from parsing text, including its line number and likely
// cause. The message quotes nothing from the text except the name of an unknown alias.
func ExplainYAML(err error, text string) string {
	// For this mistake, the parser reports the line where the enclosing mapping begins.
	if match := itemAfterEmptyList().FindStringIndex(text); match != nil {
		line := 1 + strings.Count(text[:match[0]], "\n")
		return fmt.Sprintf("line %d: [] is an empty list, but items follow it; delete the brackets", line)
	}

	message := strings.TrimPrefix(err.Error(), "yaml: ")
	line := 1

	// Package yaml gives no line number for an error in the first line, or for an unknown alias.
	if m := yamlLine().FindStringSubmatch(message); m != nil {
		message = message[len(m[0]):]
		line, _ = strconv.Atoi(m[1])
	} else if parts := strings.Split(message, "'"); parts[0] == "unknown anchor " {
		before, _, _ := strings.Cut(text, "*"+parts[1])
		line += strings.Count(before, "\n")
	}

	// The parser may report the line before or after the mistake, so check those lines too.
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	for _, candidate := range []int{line, line + 1, line - 1} {
		if candidate < 1 || candidate > len(lines) || strings.HasPrefix(strings.TrimSpace(lines[candidate-1]), "#") {
			continue
		}
		for _, cause := range yamlCauses() {
			if cause.line.MatchString(lines[candidate-1]) {
				return fmt.Sprintf("line %d: %s; %s", candidate, message, cause.hint)
			}
		}
	}

	return fmt.Sprintf("line %d: %s; from this line on, check the indentation (spaces only), quotes and brackets",
		line, message)
}

// CheckKeySpaces returns an error if a key in a YAML text has a no-break space beside its colon, as
// text from a web page often does. YAML reads that character as a letter, so the text may parse,
// but not with the intended structure. The error begins with the line number.
func CheckKeySpaces(text string) error {
	match := keyWithNoBreakSpace().FindStringIndex(text)
	if match == nil {
		return nil
	}

	line := 1 + strings.Count(text[:match[0]], "\n")
	return fmt.Errorf("%d: a no-break space (U+00A0) follows the key; replace the no-break spaces with spaces", line)
}

var keyWithNoBreakSpace = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ -]*[\w-]+(:\x{a0}|\x{a0}+:)`)
})
