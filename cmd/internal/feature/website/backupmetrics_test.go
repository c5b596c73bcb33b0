package website

import (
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
		hasTimer bool
		dataDir  string
		backups  usage.Backups
		want     map[string]float64
	}{
		"no timer":                  {dataDir: "unit", backups: usage.Backups{Backup: backedUp}, want: map[string]float64{last: 2000}},
		"a bucket and a new timer":  {hasTimer: true, dataDir: "unit", backups: usage.Backups{Bucket: backedUp}, want: map[string]float64{timer: 1000}},
		"the timer of another node": {hasTimer: true, dataDir: "other"},
	} {
		t.Run(name, func(t *testing.T) {
			unit := config.Unit{DataDir: "unit", Units: t.TempDir()}
			if c.hasTimer {
				file := filepath.Join(unit.Units, "modmirror-backup.timer")
				if err := os.WriteFile(file, nil, 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.Chtimes(file, installed, installed); err != nil {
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
