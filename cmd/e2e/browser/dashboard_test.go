//go:build browser

package browser

import (
	"cmp"
	"math"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/guard/ledger"
	"modmirror/mirror/web"
	"modmirror/mirror/web/usage"
)

var exampleTime = time.Now().UTC()

// exampleFigures returns made-up figures of a working day with one outage of the upstream.
func exampleFigures(_ *http.Request, period usage.Period) usage.Figures {
	now, random := exampleTime, rand.New(rand.NewPCG(1, 2))
	period = cmp.Or(period, usage.Day)
	f := usage.Figures{
		Period:  period,
		Stored:  &usage.Totals{Modules: 4120, Versions: 31_400, Bytes: 52e9},
		Backups: usage.Backups{Backup: now.Add(-6 * time.Hour), Drill: now.Add(-75 * time.Hour)},
		Disk:    usage.Forecast{Known: true, Days: 87},
		Sources: []usage.SourceState{{Source: usage.Source{Kind: "Upstream", Name: "https://proxy.example.com"}}},
		Modules: []ledger.Row{{Module: "github.com/aws/aws-sdk-go-v2/service/elasticloadbalancingv2", Count: 48_211}},
	}

	for i := range period.Steps {
		load := 1500 + 11_000*math.Exp(-math.Pow(float64(i)/float64(period.Steps)-0.6, 2)*18)
		about := func(share float64) int64 { return int64(load * share * (0.8 + 0.4*random.Float64())) }
		step := usage.Step{Known: true, Start: now.Truncate(period.Step).Add(time.Duration(i+1-period.Steps) * period.Step)}
		step.Requests[artifact.OutcomeHit], step.Requests[artifact.OutcomeMiss] = about(1), about(0.05)
		step.Served, step.Retried = about(190_000), about(0.002)*int64(i%9/8)
		step.Latency[3], step.Latency[6], step.Latency[8] = about(0.7), about(0.2), about(0.12)

		if i == 40 || i == 41 {
			step.InOutage, step.Requests[artifact.OutcomeError] = step.Hits(), about(0.04)
		} else {
			step.Requests[artifact.OutcomeFetched], step.Fetched = about(0.05), about(5000)
		}

		f.Stored.Bytes += step.Fetched
		step.Stored = new(*f.Stored)
		f.Steps = append(f.Steps, step)
		f.Sum.Add(step.Counts)
	}
	return f
}

// pictureDashboard takes the README's picture, of a healthy cluster with example figures.
func (b *browser) pictureDashboard() {
	version := strings.TrimSpace(harness.ReadFile(b.t, harness.Path("cmd", "modmirror", "VERSION")))
	s, url := newStage(b.t)
	s.change(func(s *stage) {
		c := &s.cluster
		c.Problems, c.Voters, c.Alive, c.Versions = nil, 3, 3, 31_400
		for i := range c.Zones {
			z := &c.Zones[i]
			z.Current, z.Nodes = true, z.Nodes[:1]
			z.Nodes[0].Version = version
		}

		self := &c.Zones[0].Nodes[0]
		c.Leader, self.Role, self.RTT = self.Name, "leader", 0
		c.Edges = []web.Edge{
			{Name: "ci-cluster", Label: "current", Running: 4, Lag: "none", HitRate: "98%", Versions: version},
			{Name: "office-sydney", Label: "current", Running: 1, Lag: "none", HitRate: "91%", Versions: version},
		}
	})

	b.screen(1280, 1560, "light")
	b.open(url + "/health")
	b.waitFor("stream", `document.getElementById("following").textContent === "live"`)
	b.says("#main", "All 3 nodes in 3 zones are healthy", "87 days", "office-sydney")
	b.picture("dashboard.png")
}

// wantGoodLooks checks the open page on a dark phone and on a light desktop.
func (b *browser) wantGoodLooks(name string) {
	b.t.Helper()
	check := func(width int64, scheme string) {
		b.screen(width, 900, scheme)
		b.fits(name)
		b.legible(name)
		b.shot(name + "-" + scheme)
	}
	check(360, "dark")
	check(1280, "light")
}

// The dashboard follows a cluster of three zones and an edge from its start into an outage.
func TestBrowserDashboard(t *testing.T) {
	t.Parallel()
	s := &harness.PolicySite{Cluster: harness.NewCluster(t, 3)}
	s.AddTestModules()
	for i, n := range s.Nodes {
		n.Extra = []string{"--zone", []string{"eu-central", "us-east", "ap-south"}[i], "--retry-for", "1s"}
	}
	s.StartNodes()
	s.WaitVoters(3)
	first := s.Nodes[0]

	b := newBrowser(t)
	b.open(first.URL + "/health")
	b.says("#figures", "Last hour", "0 versions", "nothing was served", "no drill recorded")
	b.wantGoodLooks("dashboard-empty")

	edgeToken := s.Write("edge.token", s.MustRun("token", "add", "office", "--edge", "--data-dir", first.Dir))
	edge := s.AddNode()
	s.LaunchWith(edge, "--edge", first.URL, "--edge-token-file", edgeToken, "--data-dir", edge.Dir,
		"--sumdb", s.DB.Key(), "--cache-size", "10MB")
	if err := edge.WaitReady(time.Minute); err != nil {
		t.Fatal(err)
	}
	for _, url := range []string{s.Nodes[1].URL, edge.URL} {
		if _, err := s.Download(url, harness.App); err != nil {
			t.Fatal(err)
		}
	}
	s.MustRun("backup", filepath.Join(s.Dir, "backup"), "--data-dir", s.Nodes[1].Dir)
	b.waitFor("downloads without a reload", `document.getElementById("lists").innerText.includes("example.com/hello")`)
	b.waitFor("the current edge", `/office.*current/.test(document.querySelector("[data-key=edges]")?.textContent)`)

	b.open(first.URL + "/admin")
	admin := strings.TrimSpace(s.MustRun("token", "add", "ops", "--admin", "--data-dir", first.Dir))
	act(b, chromedp.SendKeys(`[name="token"]`, admin+"\r"))
	b.waitText("Needs attention")
	b.wantGoodLooks("admin-overview")

	b.open(first.URL + "/health")
	b.says("#lists", "Busiest clients", "127.0.0.1", s.Upstream.URL())
	b.waitFor("the peer's backup", `document.querySelector(".tiles time")`)
	b.wantGoodLooks("dashboard-used")

	s.Upstream.Down(true)
	s.Nodes[2].Kill()
	s.WaitFor("the outage on the page", func() bool {
		s.Get(first.Process, "/example.com/new/@v/list")
		s.Get(s.Nodes[1].Process, "/example.com/other/@v/list")
		return strings.Contains(b.text(".sentence"), "The upstream is unreachable")
	}, func() string { return b.text("#main") })

	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	b.open(first.URL + "/health?period=24h")
	b.says("#figures", "Last 24 hours", "The figures are incomplete: n3", "≥")
	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: false})
	b.wantGoodLooks("dashboard-outage")
}
