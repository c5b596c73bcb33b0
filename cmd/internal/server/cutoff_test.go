package server

import (
	"net/http"
	"testing"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
)

// A follower that is cut off only from the leader asks other nodes to fetch, but never receives the
// commit. Its clients must not wait for the commit.
func TestCutOffFromTheLeader(t *testing.T) {
	for _, loss := range []string{config.LossPassThrough, config.LossFail} {
		t.Run(loss, func(t *testing.T) {
			inZones(t, 1, func(n *simNode) { n.sim.loss = loss }, func(z *zones) {
				lead := z.lead().node
				cut := z.nodes[(lead.number+1)%3]
				z.net.setCut(lead.ip, cut.ip, true)
				z.net.setCut(cut.ip, lead.ip, true)
				z.sleep(30 * time.Second) // until the voters use WAN timeouts
				others := z.addOwned(2, 1000, func(m module.Version) bool { return len(cut.serving().n.cluster.Owners.Of(m.String()).Ahead) > 0 })
				for i, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
					begin := time.Now()
					a, _ := cut.serving().ask(harness.ArtifactPath(others[i], k))
					want, committed := http.StatusOK, "false"
					if loss == config.LossFail {
						want, committed = http.StatusServiceUnavailable, ""
					}
					if got := a.header.Get("Modmirror-Committed"); a.status != want || got != committed {
						t.Errorf("%v: %d, committed %q, want %d, %q: %.200q", k, a.status, got, want, committed, a.body)
					}
					if took := time.Since(begin); took > 10*time.Second {
						t.Errorf("%v: it takes %v", k, took)
					}
				}
				for _, m := range z.add("x", 4, 1000) { // the node that is cut off owns some of these
					z.get(lead, harness.ArtifactPath(m, artifact.Zip))
				}
				z.net.heal()
				z.awaitAll()
			})
		})
	}
}
