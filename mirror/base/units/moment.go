package units

import (
	"strings"
	"time"
)

// ReadMoment parses a relative time ("2h ago"), a date, a time of day, or a date with a time. It
// reports whether text has one of these forms. A time without a zone is in now.Location().
func ReadMoment(text string, now time.Time) (time.Time, bool) {
	if age := strings.TrimPrefix(strings.TrimSuffix(text, " ago"), "-"); HasUnit(age) {
		if d, err := ParseDuration(age); err == nil {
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
		for _, clock := range []string{"15:04:05", "15:04", "3:04PM", "3:04 PM"} {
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
