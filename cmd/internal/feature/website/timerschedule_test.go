package website

import (
	"os"
	"path/filepath"
	"testing"
)

func TestDailySchedules(t *testing.T) {
	for options, want := range map[string]bool{
		"OnCalendar=Daily":                                    true,
		"OnCalendar=daily Europe/Berlin":                      true,
		"OnCalendar=HOURLY":                                   true,
		"OnCalendar=Mon..Sun 01:00":                           true,
		"OnCalendar=monday-sunday":                            true,
		"OnCalendar=Sat,Sun,Mon..Fri *-*-* 01:00:00 UTC":      true,
		"OnCalendar=Mon..Fri 01:00\nOnCalendar=Sat,Sun 05:00": true,
		"OnCalendar=*-*-*":                                    true,
		"OnCalendar=*-* 01:00":                                true,
		"OnCalendar=*-*-01/1 01:00":                           true,
		"OnCalendar=*-01..12-01..31 01:00":                    true,
		"OnCalendar=08..18:00":                                true,
		"OnCalendar=01:00 America/Port-au-Prince":             true,
		"OnBootSec=1h\nOnUnitActiveSec=1d":                    true,

		"OnCalendar=Mon..Fri 01:00":          false,
		"OnCalendar=Mon..Sun *-*-01 01:00":   false,
		"OnCalendar=*-*-1/2 01:00":           false,
		"OnCalendar=*-06-* 01:00":            false,
		"OnCalendar=06-* 01:00":              false,
		"OnCalendar=*-*~01 01:00":            false,
		"OnCalendar=2150-01-01":              false,
		"OnCalendar=Monthly":                 false,
		"OnCalendar=@1800000000":             false,
		"OnBootSec=1h\nOnUnitActiveSec=7d":   false,
		"OnCalendar=daily\nOnUnitActiveSec=": false,
	} {
		file := filepath.Join(t.TempDir(), "backup.timer")
		if err := os.WriteFile(file, []byte("[Timer]\n"+options+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		if got := runsDaily(file); got != want {
			t.Errorf("runsDaily(%q) = %v, want %v", options, got, want)
		}
	}
}
