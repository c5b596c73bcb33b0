package website

import (
	"cmp"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/units"
)

// weekdays is a set of days, with bit 0 for Monday.
type weekdays uint8

const allWeek weekdays = 1<<7 - 1

var timerOption = config.LazyRegexp(`(?m)^[ \t]*(OnCalendar|On\w+Sec)[ \t]*=(.*)`)

// runsDaily reports whether a systemd timer, with the changes from "systemctl edit", is set to run
// every day. With any other schedule, two days without a backup may be what the operator wants.
func runsDaily(timer string) bool {
	var days weekdays
	dropIns, _ := filepath.Glob(timer + ".d/*.conf") // the pattern is valid
	for _, file := range append([]string{timer}, dropIns...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return false
		}

		for _, match := range timerOption().FindAllStringSubmatch(string(text), -1) {
			switch option, value := match[1], strings.TrimSpace(match[2]); {
			case value == "": // resets all of these options
				days = 0
			case option == "OnCalendar":
				days |= daysOfEvent(value)
			case option == "OnUnitActiveSec" || option == "OnUnitInactiveSec":
				if pause, err := units.ParseDuration(value); err == nil && pause <= 24*time.Hour {
					days = allWeek
				}
			}
		}
	}
	return days == allWeek
}

// daysOfEvent returns the days on which a calendar event occurs in every week. An event has the form
// "[WEEKDAYS] [DATE] [TIME] [ZONE]", or is a word such as "daily"; see systemd.time(7).
func daysOfEvent(event string) weekdays {
	fields := strings.Fields(strings.ToLower(event))
	if slices.Contains([]string{"minutely", "hourly", "daily"}, fields[0]) {
		return allWeek
	}

	days := allWeek
	isNumeric := func(field string) bool { return strings.IndexAny(field, "*0123456789") == 0 }
	if !isNumeric(fields[0]) {
		days, fields = parseWeekdays(fields[0]), fields[1:]
	}

	hasDate := len(fields) > 0 && isNumeric(fields[0]) && !strings.Contains(fields[0], ":")
	if hasDate && !isEveryDate(fields[0]) {
		return 0
	}
	return days
}

// parseWeekdays parses a list such as "mon..fri,sunday". It returns no day for any other text.
func parseWeekdays(list string) (days weekdays) {
	index := func(name string) int {
		names := []string{"monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday"}
		return slices.IndexFunc(names, func(full string) bool { return name == full || name == full[:3] })
	}

	list = strings.ReplaceAll(strings.TrimSuffix(list, ","), "-", "..")
	for item := range strings.SplitSeq(list, ",") {
		from, to, _ := strings.Cut(item, "..")
		first, last := index(from), index(cmp.Or(to, from))
		if first < 0 || last < 0 {
			return 0
		}
		for day := first; day <= last; day++ {
			days |= 1 << day
		}
	}
	return days
}

// isEveryDate reports whether a date such as "*-*-*" or "*-1..31" leaves no day out.
func isEveryDate(date string) bool {
	parts := strings.Split(strings.TrimPrefix(date, "*-"), "-")
	if len(parts) == 1 { // the date had no year
		parts = []string{"*", parts[0]}
	}
	return len(parts) == 2 && isEveryNumber(parts[0], 12) && isEveryNumber(parts[1], 31)
}

// isEveryNumber reports whether a part of a date is "*", or a range from 1 to last, with a step of 1.
func isEveryNumber(part string, last int) bool {
	upTo := "1.." + strconv.Itoa(last)
	return slices.Contains([]string{"*", "1/1", upTo, upTo + "/1"}, strings.TrimPrefix(part, "0"))
}
