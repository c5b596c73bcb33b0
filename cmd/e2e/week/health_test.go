//go:build slow

package week

import (
	"cmp"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"

	"modmirror/cmd/e2e/harness"
)

// state is what the operator of a place sees. For the member, it covers the whole cluster.
type state struct{ health, alerts string }

var allWell = state{health: "ok", alerts: "no alert"}

func (s state) String() string { return s.health + "; " + s.alerts }

// sample is one line of a node's metrics.
type sample struct{ node, name, labels, value string }

var (
	metricLine  = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? (\S+)$`)
	problemKind = regexp.MustCompile(`kind="([^"]+)"`)
)

// states returns the state of each place.
func (w *world) states(places ...string) map[string]state {
	faults, samples := map[string][]string{}, map[string][]sample{}
	for _, place := range places {
		for _, n := range w.nodesOf(place) {
			nodeFaults, nodeSamples := w.examine(n)
			faults[place] = append(faults[place], nodeFaults...)
			samples[place] = append(samples[place], nodeSamples...)
		}
	}
	alerts := w.alerts(samples)

	states := map[string]state{}
	for _, place := range places {
		states[place] = state{
			health: cmp.Or(joinSet(faults[place]), allWell.health),
			alerts: cmp.Or(joinSet(alerts[place]), allWell.alerts),
		}
	}
	return states
}

func joinSet(all []string) string {
	slices.Sort(all)
	return strings.Join(slices.Compact(all), ", ")
}

// examine returns what is wrong with a node, and its metrics.
func (w *world) examine(n *harness.Node) (faults []string, samples []sample) {
	if !isRunning(n) {
		return []string{"down"}, []sample{{node: n.Name, name: "up", value: "0"}}
	}

	switch s := w.status(n); {
	case s.Ready != "ok":
		faults = append(faults, "not ready")
	case s.Writes != "ok":
		faults = append(faults, "stores nothing")
	}

	metrics := "up 1\n" + w.WantStatus(n.Process, "/metrics", http.StatusOK)
	for _, m := range metricLine.FindAllStringSubmatch(metrics, -1) {
		s := sample{node: n.Name, name: m[1], labels: m[2], value: m[3]}
		samples = append(samples, s)
		if s.name == "modmirror_problems" && s.value != "0" {
			faults = append(faults, "problem "+problemKind.FindStringSubmatch(s.labels)[1])
		}
	}
	return faults, samples
}

// These types are the input of "promtool test rules".
type (
	ruleTests struct {
		RuleFiles []string   `yaml:"rule_files"`
		Interval  string     `yaml:"evaluation_interval"`
		Tests     []ruleTest `yaml:"tests"`
	}
	ruleTest struct {
		Interval string      `yaml:"interval"`
		Series   []series    `yaml:"input_series"`
		Queries  []ruleQuery `yaml:"promql_expr_test"`
	}
	series    struct{ Series, Values string }
	ruleQuery struct {
		Expr string `yaml:"expr"`
		Time string `yaml:"eval_time"`
	}
)

var firingAlert = regexp.MustCompile(`alertname="(\w+)", place="(\w+)"`)

// alerts returns the alerts that would fire at each place, if its metrics rose from 0 to these
// samples, and then stayed there for 45 minutes. So no alert depends on a rate of requests.
//
// promtool has no command for such a query, but a failed test prints its result.
func (w *world) alerts(samples map[string][]sample) map[string][]string {
	const query = `label_replace(count by (alertname) (ALERTS{alertstate="firing"}) or vector(1), "place", %q, "", "")`
	rules := harness.ReadFile(w.T, w.product.rules)

	tests := ruleTests{RuleFiles: []string{w.product.rules}, Interval: "5m"}
	for place, all := range samples {
		test := ruleTest{Interval: "5m", Queries: []ruleQuery{{Expr: fmt.Sprintf(query, place), Time: "45m"}}}
		for _, s := range all {
			value, err := strconv.ParseFloat(s.value, 64)
			if err == nil && strings.Contains(rules, s.name) && !strings.HasSuffix(s.name, "_bucket") {
				test.Series = append(test.Series, series{
					Series: fmt.Sprintf(`%s{job="modmirror",instance=%q,%s}`, s.name, s.node, s.labels),
					Values: fmt.Sprintf("0 %f+0x9", value),
				})
			}
		}
		tests.Tests = append(tests.Tests, test)
	}

	input, err := yaml.Marshal(tests)
	if err != nil {
		w.T.Fatal(err)
	}
	_, stdout, stderr := w.run(w.Dir, nil, "promtool", "test", "rules", w.Write("alerts.yaml", string(input)))
	output := stdout + stderr
	if strings.Count(output, "got:") != len(samples) {
		w.T.Fatalf("promtool printed no result for each place:\n%s", output)
	}

	alerts := map[string][]string{}
	for _, m := range firingAlert.FindAllStringSubmatch(output, -1) {
		alerts[m[2]] = append(alerts[m[2]], m[1])
	}
	return alerts
}
