package cli

import (
	"strings"
	"testing"
	"time"
)

func TestParseMoment(t *testing.T) {
	now := time.Date(2026, 3, 10, 12, 0, 0, 0, time.FixedZone("", 2*3600))
	for text, want := range map[string]string{
		"2026-03-01T14:30:00Z":      "2026-03-01T14:30:00Z",
		"2026-03-01T14:30:00.25Z":   "2026-03-01T14:30:00.25Z",
		"2026-03-01t14:30-05:00":    "2026-03-01T19:30:00Z",
		"2026-03-01 14:30:05 +0100": "2026-03-01T13:30:05Z",
		"2026-03-01 14:30":          "2026-03-01T12:30:00Z",
		"2026-03-01 14:30 utc":      "2026-03-01T14:30:00Z",
		"2026-03-01":                "2026-02-28T22:00:00Z",
		"9:15":                      "2026-03-10T07:15:00Z",
		"14:30":                     "2026-03-09T12:30:00Z",
		"09:15 UTC":                 "2026-03-10T09:15:00Z",
		"11:00Z":                    "2026-03-09T11:00:00Z",
		"2h ago":                    "2026-03-10T08:00:00Z",
		"90 minutes ago":            "2026-03-10T08:30:00Z",
		"-1d":                       "2026-03-09T10:00:00Z",
		"2026-03-11":                "in the future",
		"2026-03-01 14:30 CEST":     "want a time",
		"0001-01-01T00:00:00Z":      "want a time",
		"03/01/2026":                "want a time",
		"5":                         "want a time",
		"":                          "want a time",
	} {
		at, err := parseMoment(text, now)
		got := at.UTC().Format(time.RFC3339Nano)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("parseMoment(%q) = %s, want %s", text, got, want)
		}
	}
}
