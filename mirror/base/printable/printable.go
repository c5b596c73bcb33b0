// Package printable cleans and shortens untrusted text for messages, logs and terminals.
package printable

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// MaxText bounds the result of [Text], in bytes.
const MaxText = 1 << 10

// Text makes untrusted text safe to print on one line of a terminal. It replaces unprintable
// characters with '?' and truncates the result.
func Text(s string) string {
	return Truncate(strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return '?'
	}, s), MaxText)
}

// Line is like [Text], but first joins multiple lines with spaces.
func Line(s string) string { return Text(strings.Join(strings.Fields(s), " ")) }

// Truncate returns at most n bytes of s, without splitting a character. If s is cut, the result
// ends with an ellipsis.
func Truncate(s string, n int) string {
	if len(s) <= n {
		return s
	}
	n -= len("…")
	for n > 0 && !utf8.RuneStart(s[n]) {
		n--
	}
	return s[:n] + "…"
}

// Clip prepares untrusted text for use in an error message. It replaces control characters with
// spaces and truncates the text after n bytes.
func Clip(s string, n int) string {
	s = strings.Map(func(r rune) rune {
		isControl := r < ' ' || r == 0x7f
		if isControl || r == '\u2028' || r == '\u2029' {
			return ' '
		}
		return r
	}, s)

	if len(s) > n {
		s = strings.ToValidUTF8(s[:n], "") + "…"
	}
	return s
}
