package website

import (
	"os"
	"path/filepath"
	"strings"
	"time"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/web/usage"
)

// declareBackupMetrics declares the metrics that tell whether the nightly backups have stopped.
// The continuous backup does not count, because a bucket would then hide a timer that has stopped.
func declareBackupMetrics(set *metric.Set, backups func() usage.Backups, unit config.Unit, dataDir string) {
	last := metric.OnScrape(set, func() (time.Time, bool) {
		at := backups().Backup
		return at, !at.IsZero()
	})
	last.Gauge("modmirror_backup_timestamp_seconds",
		"When the last modmirror backup that this node knows of succeeded. Absent before the first.", metric.Timestamp)

	// The file stays if the timer is stopped or disabled by mistake, and goes when it is removed.
	timer := metric.OnScrape(set, func() (time.Time, bool) {
		if dataDir != unit.DataDir { // the timer backs up only the node of the systemd unit
			return time.Time{}, false
		}
		file := filepath.Join(unit.Units, config.TimerJobs[0]+".timer")
		info, err := os.Lstat(file)
		if err != nil || !runsDaily(file) {
			return time.Time{}, false
		}
		return info.ModTime(), true
	})
	timer.Gauge("modmirror_backup_timer_installed_timestamp_seconds",
		"When the systemd timer for backups was installed on this machine. Absent unless it is set to run every day.",
		metric.Timestamp)
}

var (
	onCalendar = config.LazyRegexp(`(?m)^[ \t]*OnCalendar[ \t]*=(.*)`)
	// everyDay matches the calendar events of systemd that name no weekday and no date.
	everyDay = config.LazyRegexp(`^(daily|hourly|(\*-\*-\* +)?[\d*,./]+:)`)
)

// runsDaily reports whether a systemd timer, with the changes from "systemctl edit", is set to run
// every day. With any other schedule, two days without a backup may be what the operator wants.
func runsDaily(timer string) (isDaily bool) {
	dropIns, _ := filepath.Glob(timer + ".d/*.conf") // the pattern is valid
	for _, file := range append([]string{timer}, dropIns...) {
		text, err := os.ReadFile(file)
		if err != nil {
			return false
		}

		for _, match := range onCalendar().FindAllStringSubmatch(string(text), -1) {
			event := strings.TrimSpace(match[1])
			isDaily = event != "" && (isDaily || everyDay().MatchString(event)) // an empty one resets the list
		}
	}
	return isDaily
}
