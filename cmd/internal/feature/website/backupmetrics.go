package website

import (
	"os"
	"path/filepath"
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
