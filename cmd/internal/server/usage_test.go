package server

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/problem"
	"modmirror/mirror/web/usage"
)

func (z *zones) figuresAt(n *simNode, scope usage.Scope) usage.Figures {
	monitor := n.serving().n.website.Usage.Monitor
	z.sleep(2 * time.Second)
	monitor.Refresh(z.t.Context())
	z.sleep(time.Second) // a viewer does not wait for other zones
	return monitor.Figures(z.t.Context(), usage.Day, scope)
}

func TestDashboardCountsAKnownWorkload(t *testing.T) {
	inZones(t, 1, func(n *simNode) { n.sim.retryFor = 15 * time.Second }, func(z *zones) {
		a, b, c := z.nodes[0], z.nodes[1], z.nodes[2]
		mods := z.add("m", 4, 5000)
		zip := func(i int) string { return harness.ArtifactPath(mods[i], artifact.Zip) }
		want := func(what string, got, want int64) {
			if got != want {
				z.t.Errorf("%s = %d, want %d", what, got, want)
			}
		}

		first, second := int64(len(z.get(a, zip(0)).body)), int64(len(z.get(b, zip(1)).body))
		z.awaitAll()
		z.all("abc", zip(0))
		z.all("abc", zip(0))
		c.serving().ask("/example.com/none/@v/list")
		z.get(a, "/healthz")

		for _, n := range z.nodes {
			f := z.figuresAt(n, usage.AllModules)
			want("requests", f.Sum.Total(), 9)
			want("hits", f.Sum.Hits(), 6)
			want("not found", f.Sum.Requests[artifact.OutcomeMiss], 1)
			want("bytes served", f.Sum.Served, 7*first+second)
			want("bytes fetched", f.Sum.Fetched, first+second)
			want("bytes stored", f.Stored.Bytes, first+second)
			want("downloads of the top module", f.Modules[0].Count, 7)
			want("downloads of the top client", f.Clients[0].Count, 8)
		}
		visitor{t: z.t, node: c}.want(200, "GET /health", "", "<strong>75%</strong>", "2 versions of 2 modules")

		// A retry hides a short outage.
		z.source.set(func() { z.source.down = true })
		var request sync.WaitGroup
		request.Go(func() { z.get(a, zip(2)) })
		z.sleep(3 * time.Second)
		z.source.set(func() { z.source.down = false })
		request.Wait()

		// In a long one, only stored versions are served.
		z.source.set(func() { z.source.down = true })
		z.awaits("all nodes know of the outage", func() bool {
			for _, n := range z.nodes {
				n.serving().ask("/example.com/new/@v/list")
			}
			return !slices.ContainsFunc(z.nodes, func(n *simNode) bool { return !n.serving().n.hasOutage("") })
		})
		z.sleep(2 * time.Second)
		z.all("abc", zip(0))

		before := z.figuresAt(a, usage.AllModules)
		want("retried", before.Sum.Retried, 1)
		want("served in the outage", before.Sum.InOutage, 3)
		z.source.set(func() { z.source.down = false })

		c.stop()
		z.sleep(10 * time.Second)
		want("requests without a node", z.figuresAt(a, usage.AllModules).Sum.Total(), before.Sum.Total())
		visitor{t: z.t, node: a}.want(200, "GET /health", "", "The figures are incomplete: "+c.label()+" is unreachable")

		c.start()
		z.awaitAll()
		want("requests after a restart", z.figuresAt(c, usage.AllModules).Sum.Total(), before.Sum.Total())
	})
}

func TestProblemsOnThePageNameNoPrivateSource(t *testing.T) {
	inZones(t, 1, servePrivate, func(z *zones) {
		n := z.nodes[0]
		z.source.set(func() {
			for _, n := range z.nodes {
				z.source.portal[n.ip] = 401
			}
		})
		n.serving().ask("/corp.example/m/@v/v1.0.0.zip")

		// Only the module's owner has the failure in its list of events.
		for _, n := range z.nodes {
			z.awaits(n.name+" has heard of the failure", func() bool {
				return n.serving().n.cluster.Observer.View(z.t.Context()).Found.Has(problem.PrivateSource)
			})
			z.figuresAt(n, usage.AllModules)
			page := visitor{t: z.t, node: n}.want(200, "GET /health", "", "a source of private modules is unreachable or rejecting")
			if strings.Contains(page, "corp.example") || strings.Contains(page, simUpstream) {
				z.t.Errorf("the page of %s names a private source, want it hidden:\n%s", n.name, page)
			}
		}
	})
}
