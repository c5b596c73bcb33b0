package website

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/report/metric"
	"modmirror/mirror/web/usage"
)

func TestBackupMetrics(t *testing.T) {
	const last, timer = "modmirror_backup_timestamp_seconds", "modmirror_backup_timer_installed_timestamp_seconds"
	installed, backedUp := time.Unix(1000, 0), time.Unix(2000, 0)

	for name, c := range map[string]struct {
		calendar string // of the timer; "" without one
		edit     string // from systemctl edit
		dataDir  string
		backups  usage.Backups
		want     map[string]float64
	}{
		"no timer":                  {dataDir: "unit", backups: usage.Backups{Backup: backedUp}, want: map[string]float64{last: 2000}},
		"a bucket and a new timer":  {calendar: "01:00", dataDir: "unit", backups: usage.Backups{Bucket: backedUp}, want: map[string]float64{timer: 1000}},
		"the timer of another node": {calendar: "01:00", dataDir: "other"},
		"a weekly timer":            {calendar: "Sun 01:00", dataDir: "unit"},
		"a monthly timer":           {calendar: "*-*-01 01:00", dataDir: "unit"},
		"edited to weekly":          {calendar: "01:00", edit: "OnCalendar=\nOnCalendar=weekly\n", dataDir: "unit"},
		"edited to another hour":    {calendar: "01:00", edit: "OnCalendar=\nOnCalendar=*-*-* 03,15:00 UTC\n", dataDir: "unit", want: map[string]float64{timer: 1000}},
		"a further run on Sundays":  {calendar: "01:00", edit: "#OnCalendar=\nOnCalendar=Sun 12:00\n", dataDir: "unit", want: map[string]float64{timer: 1000}},
	} {
		t.Run(name, func(t *testing.T) {
			unit := config.Unit{DataDir: "unit", Units: t.TempDir()}
			if c.calendar != "" {
				file := filepath.Join(unit.Units, "modmirror-backup.timer")
				err := errors.Join(
					os.WriteFile(file, []byte("[Timer]\nOnCalendar="+c.calendar+"\n"), 0o600),
					os.Chtimes(file, installed, installed),
					os.Mkdir(file+".d", 0o700),
					os.WriteFile(file+".d/override.conf", []byte("[Timer]\n"+c.edit), 0o600))
				if err != nil {
					t.Fatal(err)
				}
			}

			var set metric.Set
			registry := prometheus.NewRegistry()
			declareBackupMetrics(&set, func() usage.Backups { return c.backups }, unit, c.dataDir)
			set.MustRegister(registry)
			families, err := registry.Gather()
			if err != nil {
				t.Fatal(err)
			}

			got := map[string]float64{}
			for _, f := range families {
				got[f.GetName()] = f.GetMetric()[0].GetGauge().GetValue()
			}
			if !maps.Equal(got, c.want) {
				t.Errorf("got %v, want %v", got, c.want)
			}
		})
	}
}
