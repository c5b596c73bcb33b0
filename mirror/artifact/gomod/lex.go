package gomod

import (
	"bytes"
	"errors"
	"fmt"
	"unicode"
	"unicode/utf8"
)

// keptWords is the number of leading words stored for each line. It is enough for the longest
// directive that Parse reads, "retract [ v1.0.0 , v1.1.0 ]".
const keptWords = 7

// line is a line of a file, split into words. Punctuation and quoted strings are words too.
type line struct {
	first   [keptWords][]byte // the first words
	last    [2][]byte         // the last two words
	count   int               // the total number of words
	text    []byte            // the line up to the end of its last word
	comment []byte            // the comment, with its slashes
}

// isIndirect reports whether the comment of l is "// indirect", or starts with "// indirect; ".
func (l *line) isIndirect() bool {
	text := bytes.TrimSpace(bytes.TrimPrefix(l.comment, []byte("//")))
	return string(text) == "indirect" || hasPrefix(text, "indirect; ") || hasPrefix(text, "indirect;\t")
}

func (l *line) words() [][]byte { return l.first[:min(l.count, keptWords)] }

// lexer splits a file into lines of words (go.dev/ref/mod#go-mod-file-lexical). It allocates
// nothing.
type lexer struct {
	rest       []byte // the unread input
	lineNumber int    // the number of the line that was read last
}

// next reads one line into l. The caller must check that rest is not empty.
func (x *lexer) next(l *line) error {
	x.lineNumber++
	*l = line{}
	start := x.rest

	for {
		x.rest = bytes.TrimLeft(x.rest, " \t\r")
		if len(x.rest) == 0 || x.rest[0] == '\n' || hasPrefix(x.rest, "//") {
			l.comment, x.rest, _ = bytes.Cut(x.rest, []byte("\n"))
			return nil
		}

		n, err := wordLength(x.rest)
		if err != nil {
			return err
		}
		word := x.rest[:n]
		x.rest = x.rest[n:]

		if l.count < keptWords {
			l.first[l.count] = word
		}
		l.count++
		l.last = [2][]byte{l.last[1], word}
		l.text = start[:len(start)-len(x.rest)]
	}
}

func hasPrefix(b []byte, prefix string) bool {
	return len(b) >= len(prefix) && string(b[:len(prefix)]) == prefix
}

func isPunctuation(r rune) bool {
	return r == '(' || r == ')' || r == '[' || r == ']' || r == '{' || r == '}' || r == ','
}

// wordLength returns the length of the word at the start of b.
func wordLength(b []byte) (int, error) {
	first := b[0]
	switch {
	case isPunctuation(rune(first)):
		return 1, nil
	case first == '"' || first == '`':
		for i := 1; i < len(b) && b[i] != '\n'; i++ {
			if b[i] == first {
				return i + 1, nil
			}
			if b[i] == '\\' && first == '"' {
				i++
			}
		}
		return 0, errors.New("a quoted string does not end")
	}

	n := 0
	for n < len(b) && !hasPrefix(b[n:], "//") {
		if hasPrefix(b[n:], "/*") {
			return 0, errors.New("comments must begin with //, not /*")
		}
		r, size := utf8.DecodeRune(b[n:])
		if r == ' ' || isPunctuation(r) || !unicode.IsPrint(r) {
			if n == 0 {
				return 0, fmt.Errorf("unexpected character %q", r)
			}
			break
		}
		n += size
	}

	return n, nil
}
