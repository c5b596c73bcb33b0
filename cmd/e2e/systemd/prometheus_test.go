//go:build systemd

package systemd

import (
	"strings"

	"modmirror/cmd/e2e/harness"
)

// monitor is a machine that runs Debian's Prometheus, with the manual's example and the shipped rules.
type monitor struct{ *machine }

// startMonitor starts Prometheus without any history. After a deliberate fault, alerts are right, so
// a test starts it again.
func startMonitor(m *machine) monitor {
	_, section, _ := strings.Cut(harness.ReadDoc(m.s.T, "monitoring.md"), "\n## Alerts\n")
	example := harness.CodeFence.FindStringSubmatch(section)[1]

	m.run("cat > prometheus.yml <<'END'\nglobal: {scrape_interval: 2s, evaluation_interval: 1s}\n" + example + "END")
	m.run(`cp deploy/prometheus/modmirror.rules.yml .
		if systemctl -q is-active prometheus; then systemctl stop prometheus; fi
		systemd-run --collect --unit prometheus /tools/prometheus --config.file /root/prometheus.yml \
			--storage.tsdb.path $(mktemp -d) --web.listen-address localhost:9090`)
	return monitor{m}
}

func query(expression string) string {
	return "curl -fsS http://localhost:9090/api/v1/query --data-urlencode 'query=" + expression + "'"
}

const (
	noSeries = `"result":\[\]`

	// These alerts describe the disk and the load of the machine that runs the test.
	ofTheHost = `alertname!~"Modmirror(DiskLow|DiskFillsUp|Slow|LeaderUnstable)"`

	// This alert counts the last 10 minutes, and waits for 15. So the start of a node leaves it pending.
	afterAStart = `alertname!="ModmirrorPeersRefused"`
)

// waitNoAlerts waits until Prometheus has judged new samples of all three nodes. No alert may have fired,
// and none may be waiting to fire.
func (m monitor) waitNoAlerts() {
	m.s.T.Helper()
	m.waitFor(query("count(up == 1 and timestamp(up) > "+m.run("date +%s")+" + 2)"), `,"3"\]`)

	m.waitFor(query("ALERTS{"+ofTheHost+","+afterAStart+"}"), noSeries)
	m.run(query(`max_over_time(ALERTS{alertstate="firing",`+ofTheHost+`}[1h])`), noSeries)
}
