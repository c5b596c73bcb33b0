package chart

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	monitoring "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
)

func alertNames(t *testing.T, o objects) (names []string) {
	for _, g := range get[monitoring.PrometheusRule](t, o, "modmirror").Spec.Groups {
		for _, r := range g.Rules {
			names = append(names, r.Alert)
		}
	}
	return names
}

// Prometheus evaluates the alerts of the CronJobs in the cases of testdata/alerts.yml.
func TestJobAlertsFire(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		promtool = "../../../bin/promtool" // from make promtool
	}
	cases, err := os.ReadFile("testdata/alerts.yml")
	check(t, err)

	for _, title := range []string{"Backup", "Drill"} {
		t.Run(title, func(t *testing.T) {
			task := strings.ToLower(title)
			spec := get[monitoring.PrometheusRule](t, render(t, allFeatures, nil), "modmirror").Spec
			spec.Groups = slices.DeleteFunc(spec.Groups, func(g monitoring.RuleGroup) bool {
				return g.Name != "modmirror-"+task+"-job"
			})
			rules, err := json.Marshal(spec)
			check(t, err)

			dir := t.TempDir()
			names := strings.NewReplacer("TASK", title, "JOB", `namespace="build",cronjob="modmirror-`+task+`"`)
			check(t, os.WriteFile(filepath.Join(dir, "rules.json"), rules, 0o600))
			check(t, os.WriteFile(filepath.Join(dir, "cases.yml"), []byte(names.Replace(string(cases))), 0o600))

			cmd := exec.CommandContext(t.Context(), promtool, "test", "rules", filepath.Join(dir, "cases.yml"))
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Errorf("promtool: %v\n%s", err, out)
			}
		})
	}
}
