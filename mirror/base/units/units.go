// Package units parses durations, sizes and rates. The configuration, the command line, the policy
// and queries all use it, so a value means the same in each of them.
//
//	90s  1h30m  7d  1.5 weeks  48 hours  6mo  1y     durations
//	4096  500MB  20G  1.5 TiB  200Gi                 sizes
//	20MB  20MB/s  200mbit  200Mbps                   rates
//
// A text with two likely meanings, such as 1M or 1,5GB, is an error that names both. Errors do not
// quote the text: the caller adds the text and its location.
package units

import (
	"errors"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// Day and Month are the lengths of the units d and mo.
const (
	Day   = 24 * time.Hour
	Month = 30 * Day
)

var durationUnits = func() map[string]time.Duration {
	all := map[string]time.Duration{}
	for length, words := range map[time.Duration]string{
		time.Nanosecond:  "ns",
		time.Microsecond: "us µs μs",
		time.Millisecond: "ms msec millisecond milliseconds",
		time.Second:      "s sec secs second seconds",
		time.Minute:      "m min mins minute minutes",
		time.Hour:        "h hr hrs hour hours",
		Day:              "d da day days",
		7 * Day:          "w wk wks week weeks",
		Month:            "mo month months",
		365 * Day:        "y yr yrs year years",
	} {
		for word := range strings.FieldsSeq(words) {
			all[word] = length
		}
	}
	return all
}()

var (
	term = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)[\s\pZ]*([\pL/]*)[\s\pZ]*`)
	// clockish matches a duration that includes hours or seconds. In such a duration, the otherwise
	// ambiguous unit "M" is read as minutes rather than months.
	clockish = regexp.MustCompile(`(?i)\d\s*[hs]`)

	errDuration = errors.New("want a duration such as 30s, 5m, 12h or 7d")
	errComma    = errors.New("a comma can mean decimals or thousands; write numbers like 1.5 and 1500")
)

// ParseDuration parses numbers with units, such as "1w 2d". It accepts everything that
// [time.ParseDuration] does. The result can be negative.
func ParseDuration(text string) (time.Duration, error) {
	s := strings.TrimSpace(text)
	if d, err := time.ParseDuration(s); err == nil {
		return d, nil
	}
	if strings.Contains(s, ",") {
		return 0, errComma
	}

	s, negative := strings.CutPrefix(s, "-")
	s = strings.TrimPrefix(s, "+")

	var sum time.Duration
	for {
		m := term.FindStringSubmatch(s)
		if m == nil {
			return 0, errDuration
		}

		number, unit := m[1], durationUnits[strings.ToLower(m[2])]
		switch {
		case m[2] == "" && m[0] != s:
			return 0, errDuration
		case m[2] == "":
			return 0, fmt.Errorf("the unit is missing; %w", errDuration)
		case m[2] == "M" && !clockish.MatchString(text):
			return 0, fmt.Errorf("the unit M can mean minutes or months; write %.20[1]sm or %.20[1]smo", number)
		case unit == 0:
			return 0, fmt.Errorf("%.20q is not a unit of time; %w", m[2], errDuration)
		}

		d, ok := multiply(number, unit)
		sum += d
		if !ok || sum < 0 {
			return 0, errors.New("want a duration of at most 290 years")
		}

		s = s[len(m[0]):]
		if s == "" {
			break
		}
	}

	if negative {
		return -sum, nil
	}
	return sum, nil
}

// multiply multiplies a decimal number by a unit. It avoids floating point, so that 0.1d is exact.
func multiply(number string, unit time.Duration) (time.Duration, bool) {
	base, name := time.Nanosecond, "ns"
	for _, u := range []string{"us", "ms", "s", "m", "h"} {
		if unit >= durationUnits[u] {
			base, name = durationUnits[u], u
		}
	}

	d, err := time.ParseDuration(number + name)
	return d * (unit / base), err == nil && d <= math.MaxInt64/(unit/base)
}

// FormatDuration formats a whole number of days as, for example, "90d", and other durations with
// [time.Duration.String]. Every modmirror release can parse both forms in policies and queries.
func FormatDuration(d time.Duration) string {
	switch {
	case d == 0:
		return "0"
	case d%Day == 0:
		return fmt.Sprintf("%dd", d/Day)
	}
	return d.String()
}

var prefixes = map[string]int64{
	"": 1, "k": 1e3, "m": 1e6, "g": 1e9, "t": 1e12, "p": 1e15,
	"ki": 1 << 10, "mi": 1 << 20, "gi": 1 << 30, "ti": 1 << 40, "pi": 1 << 50,
}

var (
	errSize = errors.New("want a size such as 500MB, 20GB or 1.5TiB")
	errRate = errors.New("want bytes per second, such as 20MB, or bits, such as 200mbit")

	byteUnit = regexp.MustCompile(`^(?i:([kmgtp]i?)?(?:b|bytes?)?)$`)
	bitUnit  = regexp.MustCompile(`^(?i:([kmgt]i?)?bits?(?:/s)?)$|^([kmgtKMGT]i?)?bps$|^([KMGT]i?)b/s$`)
	bitOrNot = regexp.MustCompile(`^[KMGT]i?b$`)
	perTime  = regexp.MustCompile(`(/s|/sec|ps)$`)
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
		bits, err := bytesOf(number, m[1]+m[2]+m[3], errRate)
		return (bits + 7) / 8, err // round up, because 0 would mean no limit
	}

	unit = perTime.ReplaceAllString(unit, "")
	if bitOrNot.MatchString(unit) {
		return 0, fmt.Errorf("the unit %s can mean bytes or bits; write %sB or %[1]sit", unit, unit[:len(unit)-1])
	}
	return bytesOf(number, unit, errRate)
}

// HasUnit reports whether a valid size or rate has a unit after its number.
func HasUnit(text string) bool {
	_, unit, _ := split(text, nil)
	return unit != ""
}

// split splits a size or rate into its number and unit. The want argument is the error to return
// for malformed text.
func split(text string, want error) (number, unit string, err error) {
	s := strings.TrimPrefix(strings.TrimSpace(text), "+")
	switch m := term.FindStringSubmatch(s); {
	case strings.Contains(s, ","):
		return "", "", errComma
	case m == nil || m[0] != s:
		return "", "", want
	default:
		return m[1], m[2], nil
	}
}

// bytesOf converts a number and a unit to bytes. The want argument describes the expected syntax,
// for use in errors.
func bytesOf(number, unit string, want error) (int64, error) {
	m := byteUnit.FindStringSubmatch(unit)
	if m == nil {
		return 0, fmt.Errorf("%.20q is not a unit here; %w", unit, want)
	}

	n, _ := strconv.ParseFloat(number, 64) // an overflow yields +Inf, which is rejected below
	n *= float64(prefixes[strings.ToLower(m[1])])
	switch {
	case n > 1<<62:
		return 0, errors.New("the number is too large")
	case n > 0 && n < 1, unit == "" && n != math.Trunc(n):
		return 0, fmt.Errorf("that is a fraction of a byte; %w", want)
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
