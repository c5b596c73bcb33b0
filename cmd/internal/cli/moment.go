package cli

import (
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/units"
)

// parseMoment parses the value of --at. A time without a zone is interpreted in now.Location().
func parseMoment(text string, now time.Time) (time.Time, error) {
	t, ok := readMoment(strings.TrimSpace(text), now)
	switch {
	case !ok || t.IsZero():
		return t, config.Errorf("--at %q: want a time such as 2026-03-01T14:30:00Z, '2026-03-01 14:30', "+
			"'14:30 UTC' or '2h ago'", text)
	case t.After(now.Add(time.Minute)):
		// Up to a minute in the future is tolerated, because the cluster's clock may be ahead of ours.
		return t, config.Errorf("--at %q is in the future (%s): check the time zone, or leave --at out for the latest state",
			text, t.UTC().Format(time.RFC3339))
	}
	return t, nil
}

// readMoment parses a relative time ("2h ago"), a date, a time of day, or a date with a time. It
// reports whether text has one of these forms.
func readMoment(text string, now time.Time) (time.Time, bool) {
	if age := strings.TrimPrefix(strings.TrimSuffix(text, " ago"), "-"); units.HasUnit(age) {
		if d, err := units.ParseDuration(age); err == nil {
			return now.Add(-d), true
		}
	}

	text = strings.ToUpper(text)
	if rest, ok := strings.CutSuffix(text, "UTC"); ok {
		text = strings.TrimSpace(rest)
		now = now.UTC()
	}

	if t, err := time.ParseInLocation(time.DateOnly, text, now.Location()); err == nil {
		return t, true
	}

	for _, date := range []string{"2006-01-02T", "2006-01-02 ", ""} {
		for _, clock := range []string{"15:04:05", "15:04"} {
			for _, zone := range []string{"", "Z07:00", " Z07:00", "Z0700", " Z0700"} {
				t, err := time.ParseInLocation(date+clock+zone, text, now.Location())
				if err != nil {
					continue
				}
				if date == "" {
					return lastClockTime(t, zone != "", now), true
				}
				return t, true
			}
		}
	}
	return time.Time{}, false
}

// lastClockTime returns the most recent occurrence of t's time of day. For example, at 09:00,
// "14:30" means yesterday at 14:30.
func lastClockTime(t time.Time, hasZone bool, now time.Time) time.Time {
	if hasZone {
		_, offset := t.Zone()
		now = now.In(time.FixedZone("", offset))
	}

	t = time.Date(now.Year(), now.Month(), now.Day(), t.Hour(), t.Minute(), t.Second(), t.Nanosecond(), now.Location())
	if t.After(now) {
		return t.AddDate(0, 0, -1)
	}
	return t
}
