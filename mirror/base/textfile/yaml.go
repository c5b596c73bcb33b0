package textfile

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
)

var yamlLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^line (\d+): `) })

// yamlCause describes a common YAML syntax mistake and how to fix it.
type yamlCause struct {
	line *regexp.Regexp // matches a line with the mistake
	hint string
}

var yamlCauses = sync.OnceValue(func() []yamlCause {
	return []yamlCause{
		{regexp.MustCompile(`^[ -]*\t`), "indent with spaces, not with tabs"},
		{regexp.MustCompile(`^ *\x{a0}|[:-]\x{a0}`), "replace the no-break spaces with spaces"},
		{regexp.MustCompile("^```"), "remove the ``` of Markdown"},
		{regexp.MustCompile(`"[^"]*\\[^"]*"`), "a backslash in double quotes begins an escape; use single quotes"},
		{regexp.MustCompile(`\{\{`), "fill in the {{ template }}, or quote the value"},
		{regexp.MustCompile("(^ *- +|: +|[\\[{,] *)([*@`%&!]|[>|] *[=v\\d])"), "quote a value that begins with * > | ! & % or @"},
		{regexp.MustCompile(`: +\[[^\]]*\][^\s,}]`), "quote a value that begins with ["},
		{regexp.MustCompile(`^[ -]*[\w-]+(:[^\s/]| *=)`), `write "key: value", with a colon and a space`},
		{regexp.MustCompile(`^[ -]*[\w-]+: +[^\s"'{\[#][^#]*:( |$)`), "quote a value that has a colon before a space or at its end"},
		{regexp.MustCompile(`^[^"'#]*("[^"]*|'[^']*)$`), "close the quote"},
	}
})

// ExplainYAML returns the message of a syntax error in a YAML text, with its line and its likely
// cause. The message quotes nothing from the text except the name of an unknown alias.
func ExplainYAML(err error, text string) string {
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

	// The parser may name the line before the mistake, or notice it one line later.
	lines := strings.Split(strings.ReplaceAll(text, "\r\n", "\n"), "\n")
	for _, at := range []int{line, line + 1, line - 1} {
		if at < 1 || at > len(lines) || strings.HasPrefix(strings.TrimSpace(lines[at-1]), "#") {
			continue
		}
		for _, cause := range yamlCauses() {
			if cause.line.MatchString(lines[at-1]) {
				return fmt.Sprintf("line %d: %s; %s", at, message, cause.hint)
			}
		}
	}

	return fmt.Sprintf("line %d: %s; from this line on, check the indentation (spaces only), quotes and brackets",
		line, message)
}

// CheckKeySpaces returns an error if a key in a YAML text has a no-break space beside its colon, as
// text from a web page often does. YAML reads that character as a letter, so the text may parse,
// but with another structure. The error begins with the line number.
func CheckKeySpaces(text string) error {
	at := keyWithNoBreakSpace().FindStringIndex(text)
	if at == nil {
		return nil
	}

	line := 1 + strings.Count(text[:at[0]], "\n")
	return fmt.Errorf("%d: a no-break space (U+00A0) follows the key; replace the no-break spaces with spaces", line)
}

var keyWithNoBreakSpace = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?m)^[ -]*[\w-]+(:\x{a0}|\x{a0}+:)`)
})
