//go:build long

package server

import (
	"regexp"
	"strings"
	"testing"
	"time"
)

// Such a node loses its leader, as it would behind a broken link.
func TestNodeWithAFailedDiskBlamesNoLink(t *testing.T) {
	for i, role := range []string{"leader", "follower"} {
		t.Run(role, func(t *testing.T) {
			inZones(t, 1, func(*simNode) {}, func(z *zones) {
				n := z.nodes[(z.lead().node.number+i)%3]
				z.breakLog(n, simLogFails, time.Minute)
				_ = z.proposeSmall(z.lead().node) // it fails if the disk is the leader's
				z.sleep(30 * time.Second)

				problems := n.serving().n.cluster.Observer.View(z.t.Context()).Problems
				if len(problems) == 0 || !strings.Contains(problems[0], "input/output error") {
					z.t.Errorf("the problems are %q, want the disk's error first", problems)
				}

				page := (visitor{t: z.t, node: n}).want(200, "GET /health", "", "disk")
				blame := regexp.MustCompile(`.*(no working link|firewall|MTU).*`)
				if got := blame.FindString(strings.Join(problems, "\n") + page); got != "" {
					z.t.Errorf("got %q, want no word of a link", got)
				}
			})
		})
	}
}
