//go:build long

package server

import (
	"strings"
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
)

func TestOldBacklogIsAProblem(t *testing.T) {
	inZones(t, 1, func(n *simNode) { n.sim.loss = config.LossPassThrough }, func(z *zones) {
		n := z.named("c1")
		isReported := func() bool {
			return strings.Contains(string(z.get(n, "/metrics").body), `modmirror_problems{kind="backlog"} 1`)
		}

		z.cutOff("c")
		z.noticed("c", false)
		z.get(n, harness.ArtifactPath(z.add("m", 1, 1000)[0], artifact.Mod))

		z.sleep(9 * time.Minute)
		if isReported() {
			t.Error("a backlog is a problem after 9 minutes")
		}
		z.sleep(2 * time.Minute)
		if !isReported() {
			t.Error("a backlog is no problem after 11 minutes")
		}

		z.net.heal()
		z.awaits("the backlog is empty", func() bool { return n.serving().n.modules.Fetcher.Backlog().Files == 0 })
		z.awaits("the problem ends", func() bool { return !isReported() })
		z.awaitAll()
	})
}
