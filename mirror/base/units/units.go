// Package units parses durations, sizes and rates. The configuration, the command line, the policy
// and queries all use it, so a value means the same in each of them.
//
//	90s  1h30m  7d  1.5 weeks  48 hours  6mo  1y     durations
//	4096  500MB  20G  1.5 TiB  200Gi                 sizes
//	20MB  20MB/s  200mbit  200Mbps                   rates
//
// Ambiguous input, such as the duration 1M or the size 1,5GB, is rejected with an error that
// explains both readings. Errors do not quote the input; the caller adds it along with its
// location.
//
// [Count] formats a number with its noun.
package units

import (
	"errors"
	"fmt"
	"math"
	"regexp"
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
	// numberAndUnit matches a leading decimal number and its optional unit, such as "1.5 GB".
	numberAndUnit = regexp.MustCompile(`^(\d+\.?\d*|\.\d+)[\s\pZ]*([\pL/]*)[\s\pZ]*`)
	// hoursOrSeconds matches a duration that includes hours or seconds. In such a duration, the
	// otherwise ambiguous unit "M" is read as minutes rather than months.
	hoursOrSeconds = regexp.MustCompile(`(?i)\d\s*[hs]`)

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
		m := numberAndUnit.FindStringSubmatch(s)
		if m == nil {
			return 0, errDuration
		}

		number, unitName := m[1], m[2]
		rest := s[len(m[0]):]
		unit := durationUnits[strings.ToLower(unitName)]
		switch {
		case unitName == "" && rest != "":
			return 0, errDuration
		case unitName == "":
			return 0, fmt.Errorf("the unit is missing; %w", errDuration)
		case unitName == "M" && !hoursOrSeconds.MatchString(text):
			return 0, fmt.Errorf("the unit M can mean minutes or months; write %.20[1]sm or %.20[1]smo", number)
		case unit == 0:
			return 0, fmt.Errorf("%.20q is not a unit of time; %w", unitName, errDuration)
		}

		d, ok := multiply(number, unit)
		sum += d
		if !ok || sum < 0 {
			return 0, errors.New("want a duration of at most 290 years")
		}

		s = rest
		if s == "" {
			break
		}
	}

	if negative {
		return -sum, nil
	}
	return sum, nil
}

// multiply multiplies a decimal number by a unit, and returns false on overflow. It avoids floating
// point, so that 0.1d is exact.
func multiply(number string, unit time.Duration) (time.Duration, bool) {
	// time.ParseDuration supports no unit larger than hours. Parse the number in the largest
	// supported unit that does not exceed unit, and scale the result.
	base, name := time.Nanosecond, "ns"
	for _, u := range []string{"us", "ms", "s", "m", "h"} {
		if unit >= durationUnits[u] {
			base, name = durationUnits[u], u
		}
	}

	d, err := time.ParseDuration(number + name)
	factor := unit / base
	if err != nil || d > math.MaxInt64/factor {
		return 0, false
	}
	return d * factor, true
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

// Count returns a number with its noun, such as "1 node", "2 nodes" or "3 entries".
func Count[N int | int64 | uint64](n N, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	if stem, ok := strings.CutSuffix(noun, "ry"); ok {
		return fmt.Sprintf("%d %sries", n, stem)
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
