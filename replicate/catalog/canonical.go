package catalog

import "bytes"

// Nodes built with different Go releases must apply entries identically. Packages encoding/json and
// time have changed which malformed input they accept, so this file parses JSON and timestamps by
// hand.

// isCanonicalTime reports whether s is a time in UTC as time.RFC3339Nano prints it, and not Go's
// zero time:
//
//	2024-05-06T07:08:09Z
//	2024-05-06T07:08:09.000000001Z
//
// The fraction of a second has at most nine digits, and its last digit is not 0.
func isCanonicalTime(s []byte) bool {
	const form = "0000-00-00T00:00:00"
	if len(s) < len(form)+1 || s[len(s)-1] != 'Z' {
		return false
	}
	for i := range len(form) {
		matches := s[i] == form[i] || form[i] == '0' && isDigit(s[i])
		if !matches {
			return false
		}
	}

	number := func(from, to int) (n int) {
		for _, c := range s[from:to] {
			n = 10*n + int(c-'0')
		}
		return n
	}
	year, month, day := number(0, 4), number(5, 7), number(8, 10)
	if month < 1 || month > 12 {
		return false
	}
	if day < 1 || day > daysIn(year, month) {
		return false
	}
	hour, minute, second := number(11, 13), number(14, 16), number(17, 19)
	if hour > 23 || minute > 59 || second > 59 {
		return false
	}

	fraction := s[len(form) : len(s)-1]
	if len(fraction) == 0 {
		return string(s) != "0001-01-01T00:00:00Z"
	}
	if len(fraction) < 2 || len(fraction) > 10 {
		return false
	}
	if fraction[0] != '.' || fraction[len(fraction)-1] == '0' {
		return false
	}
	return len(bytes.TrimLeft(fraction[1:], "0123456789")) == 0
}

func daysIn(year, month int) int {
	switch month {
	case 4, 6, 9, 11:
		return 30
	case 2:
		if year%4 == 0 && (year%100 != 0 || year%400 == 0) {
			return 29
		}
		return 28
	}
	return 31
}

func isDigit(c byte) bool { return '0' <= c && c <= '9' }

// maxNesting bounds the depth of objects and arrays.
const maxNesting = 10000

// isCompactObject reports whether s is one JSON object (RFC 8259) without any space outside of
// strings. Strings may contain invalid UTF-8.
func isCompactObject(s []byte) bool {
	if len(s) == 0 || s[0] != '{' {
		return false
	}
	rest, ok := skipValue(s, 0)
	return ok && len(rest) == 0
}

// skipValue consumes the JSON value at the start of s. Like the other skip functions, it
// returns the remaining input, and ok is false if the syntax is invalid.
func skipValue(s []byte, depth int) (rest []byte, ok bool) {
	if len(s) == 0 {
		return nil, false
	}

	c := s[0]
	switch {
	case c == '{':
		return skipList(s[1:], '}', depth+1, skipMember)
	case c == '[':
		return skipList(s[1:], ']', depth+1, skipValue)
	case c == '"':
		return skipString(s)
	case c == '-' || isDigit(c):
		return skipNumber(s)
	}

	for _, word := range []string{"true", "false", "null"} {
		if rest, ok := bytes.CutPrefix(s, []byte(word)); ok {
			return rest, true
		}
	}
	return nil, false
}

// skipList consumes a comma-separated list and its closing byte.
func skipList(s []byte, end byte, depth int, element func([]byte, int) ([]byte, bool)) (rest []byte, ok bool) {
	if depth > maxNesting {
		return nil, false
	}
	if len(s) > 0 && s[0] == end {
		return s[1:], true
	}

	for {
		s, ok = element(s, depth)
		if !ok || len(s) == 0 {
			return nil, false
		}
		switch s[0] {
		case end:
			return s[1:], true
		case ',':
			s = s[1:]
		default:
			return nil, false
		}
	}
}

func skipMember(s []byte, depth int) (rest []byte, ok bool) {
	s, ok = skipString(s)
	if !ok || len(s) == 0 || s[0] != ':' {
		return nil, false
	}
	return skipValue(s[1:], depth)
}

func skipString(s []byte) (rest []byte, ok bool) {
	if len(s) == 0 || s[0] != '"' {
		return nil, false
	}

	for i := 1; i < len(s); i++ {
		c := s[i]
		switch {
		case c == '"':
			return s[i+1:], true
		case c < ' ':
			return nil, false
		case c == '\\':
			i++
			if i == len(s) {
				return nil, false
			}
			if s[i] == 'u' {
				if len(s) < i+5 || len(bytes.TrimLeft(s[i+1:i+5], "0123456789abcdefABCDEF")) > 0 {
					return nil, false
				}
				i += 4
			} else if bytes.IndexByte([]byte(`"\/bfnrt`), s[i]) < 0 {
				return nil, false
			}
		}
	}
	return nil, false
}

func skipNumber(s []byte) (rest []byte, ok bool) {
	s = bytes.TrimPrefix(s, []byte("-"))
	if len(s) > 1 && s[0] == '0' && isDigit(s[1]) {
		return nil, false
	}
	if s, ok = skipDigits(s); !ok {
		return nil, false
	}

	if len(s) > 0 && s[0] == '.' {
		if s, ok = skipDigits(s[1:]); !ok {
			return nil, false
		}
	}

	if len(s) > 0 && (s[0] == 'e' || s[0] == 'E') {
		s = s[1:]
		if len(s) > 0 && (s[0] == '+' || s[0] == '-') {
			s = s[1:]
		}
		return skipDigits(s)
	}
	return s, true
}

// skipDigits consumes one or more digits.
func skipDigits(s []byte) (rest []byte, ok bool) {
	rest = bytes.TrimLeft(s, "0123456789")
	return rest, len(rest) < len(s)
}
