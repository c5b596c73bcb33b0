package units

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
)

var prefixes = map[string]int64{
	"": 1, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12, "p": 1e15,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, "pi": 1 << 50,
}

var (
	errSize = errors.New("want a size such as 500MB, 20GB or 1.5TiB")
	errRate = errors.New("want bytes per second, such as 20MB, or bits, such as 200mbit")

	byteUnit      = regexp.MustCompile(`^(?i:([kmgtp]i?)?(?:b|bytes?)?)$`)
	bitUnit       = regexp.MustCompile(`^(?i:([kmgt]i?)?bits?(?:/s)?)$|^([kmgtKMGT]i?)?bps$|^([KMGT]i?)b/s$`)
	ambiguousUnit = regexp.MustCompile(`^[KMGT]i?b$`)
	perSecond     = regexp.MustCompile(`(/s|/sec|ps)$`)
)

// ParseSize parses a number of bytes. KB and K are 1000 bytes, KiB and Ki are 1024.
func ParseSize(text string) (int64, error) {
	number, unit, err := split(text, errSize)
	if err != nil {
		return 0, err
	}
	return bytesOf(number, unit, errSize)
}

// ParseRate parses bytes or bits per second, and returns bytes per second.
func ParseRate(text string) (int64, error) {
	number, unit, err := split(text, errRate)
	if err != nil {
		return 0, err
	}

	if m := bitUnit.FindStringSubmatch(unit); m != nil {
		prefix := m[1] + m[2] + m[3] // at most one of the groups has matched
		bits, err := bytesOf(number, prefix, errRate)
		return (bits + 7) / 8, err // round up, because 0 would mean no limit
	}

	unit = perSecond.ReplaceAllString(unit, "")
	if ambiguousUnit.MatchString(unit) {
		return 0, fmt.Errorf("the unit %s can mean bytes or bits; write %sB or %[1]sit", unit, unit[:len(unit)-1])
	}
	return bytesOf(number, unit, errRate)
}

// HasUnit reports whether a valid size or rate has a unit after its number.
func HasUnit(text string) bool {
	_, unit, _ := split(text, errSize)
	return unit != ""
}

// split splits a size or rate into its number and unit. It returns syntaxErr for malformed text.
func split(text string, syntaxErr error) (number, unit string, err error) {
	s := strings.TrimPrefix(strings.TrimSpace(text), "+")
	if strings.Contains(s, ",") {
		return "", "", errComma
	}

	m := numberAndUnit.FindStringSubmatch(s)
	if m == nil || m[0] != s {
		return "", "", syntaxErr
	}
	return m[1], m[2], nil
}

// bytesOf converts a number and a unit to bytes. syntaxErr describes the expected syntax, for use
// in errors.
func bytesOf(number, unit string, syntaxErr error) (int64, error) {
	m := byteUnit.FindStringSubmatch(unit)
	if m == nil {
		return 0, fmt.Errorf("%.20q is not a unit here; %w", unit, syntaxErr)
	}

	n, _ := strconv.ParseFloat(number, 64) // an overflow yields +Inf, which is rejected below
	n *= float64(prefixes[strings.ToLower(m[1])])
	switch {
	case n > 1<<62:
		return 0, errors.New("the number is too large")
	case n > 0 && n < 1, unit == "" && n != math.Trunc(n):
		return 0, fmt.Errorf("that is a fraction of a byte; %w", syntaxErr)
	}
	return int64(math.Round(n)), nil
}

// FormatSize returns the shortest text that [ParseSize] and [ParseRate] read as n.
func FormatSize(n int64) string {
	short := strconv.FormatInt(n, 10)
	for _, unit := range []string{"KiB", "MiB", "GiB", "TiB", "KB", "MB", "GB", "TB"} {
		factor := prefixes[strings.ToLower(unit[:len(unit)-1])]
		if s := strconv.FormatInt(n/factor, 10) + unit; n%factor == 0 && len(s) < len(short) {
			short = s
		}
	}
	return short
}
