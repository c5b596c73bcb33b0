package config

import (
	"fmt"
	"strings"
	"time"
	_ "time/tzdata"
)

// Schedule lists daily time windows with a bandwidth limit that overrides --wan-limit:
//
//	22:00-06:00=unlimited,12:00-13:00@Europe/Berlin=50mbit
//
// A window may span midnight. Windows in the same time zone must not overlap. If windows in
// different time zones overlap, the first one wins.
type Schedule struct {
	text    string
	windows []window
}

type window struct {
	from, to int // minutes since midnight
	location *time.Location
	rate     int64 // bytes per second; 0 means no limit
}

const minutesPerDay = 24 * 60

// Set implements pflag.Value.
func (s *Schedule) Set(text string) error {
	if text == "" {
		*s = Schedule{}
		return nil
	}

	next := Schedule{text: text}
	taken := map[string]*[minutesPerDay]bool{} // for each time zone, the minutes covered so far

	for entry := range strings.SplitSeq(text, ",") {
		entry = strings.TrimSpace(entry)
		w, err := parseWindow(entry)
		if err != nil {
			return fmt.Errorf("%q: %w", entry, err)
		}

		zone := w.location.String()
		if taken[zone] == nil {
			taken[zone] = new([minutesPerDay]bool)
		}
		for m := w.from; m != w.to; m = (m + 1) % minutesPerDay {
			if taken[zone][m] {
				return fmt.Errorf("%q: at %02d:%02d it overlaps another window", entry, m/60, m%60)
			}
			taken[zone][m] = true
		}
		next.windows = append(next.windows, w)
	}

	*s = next
	return nil
}

// Type implements pflag.Value.
func (s *Schedule) Type() string { return "windows" }

// String implements pflag.Value.
func (s *Schedule) String() string { return s.text }

func parseWindow(s string) (w window, err error) {
	times, rate, ok := strings.Cut(s, "=")
	if !ok {
		return w, fmt.Errorf("want a window and its limit, such as 22:00-06:00=unlimited or 12:00-13:00=50mbit")
	}

	times, zone, hasZone := strings.Cut(strings.TrimSpace(times), "@")
	w.location = time.Local
	if hasZone {
		if w.location, err = time.LoadLocation(zone); err != nil || zone == "" {
			return w, fmt.Errorf("%q is not a time zone such as UTC or Europe/Berlin: %v", zone, err)
		}
	}

	from, to, ok := strings.Cut(times, "-")
	if !ok {
		return w, fmt.Errorf("%q: want two times, such as 22:00-06:00", times)
	}
	if w.from, err = parseMinute(from); err != nil {
		return w, err
	}
	if w.to, err = parseMinute(to); err != nil {
		return w, err
	}
	if w.from == w.to {
		return w, fmt.Errorf("its start and end are equal; for the whole day, use --wan-limit")
	}

	rate = strings.TrimSpace(rate)
	if rate != "unlimited" {
		if w.rate, err = parseBandwidth(rate); err != nil {
			return w, err
		}
	}
	return w, nil
}

// parseMinute converts a time such as "22:00" to minutes since midnight. It treats 24:00 as 00:00.
func parseMinute(s string) (int, error) {
	s = strings.TrimSpace(s)
	if s == "24:00" {
		return 0, nil
	}

	t, err := time.Parse("15:04", s)
	if err != nil || len(s) != len("15:04") {
		return 0, fmt.Errorf("%q is not a time of day, such as 06:00", s)
	}
	return t.Hour()*60 + t.Minute(), nil
}

// At returns the limit at the given time, or fallback if that time is in no window.
func (s *Schedule) At(now time.Time, fallback int64) int64 {
	for _, w := range s.windows {
		if w.contains(now) {
			return w.rate
		}
	}
	return fallback
}

func (w window) contains(t time.Time) bool {
	t = t.In(w.location)
	minute := t.Hour()*60 + t.Minute()
	if w.from > w.to { // the window spans midnight
		return minute >= w.from || minute < w.to
	}
	return minute >= w.from && minute < w.to
}
