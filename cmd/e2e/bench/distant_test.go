//go:build bench && linux

package bench

import (
	"testing"
	"time"

	"modmirror/cmd/e2e/harness"
)

// distant measures a client that is far from a warm mirror. The go command has at most GOMAXPROCS
// requests under way, so a small runner mostly waits.
func (b *bench) distant(t *testing.T) {
	mirror := delayed(t, b.startPair(t).mirror.url, 50*time.Millisecond)

	var took [2]harness.Samples
	for round := range b.coldRounds() + 1 {
		for i, setting := range []string{"GOMAXPROCS=2", "GOMAXPROCS=16"} {
			d, err := b.goDownload(mirror, setting)
			if err != nil {
				t.Fatal(err)
			}

			if round > 0 { // the first round only fills the page cache
				took[i] = append(took[i], d.Seconds())
			}
		}
	}

	b.add(harness.Row{What: "go mod download all, warm, mirror + 50ms, GOMAXPROCS=16, s (peer: GOMAXPROCS=2)",
		Peer: took[0], Mirror: took[1], Aim: ratioAtMost(1)})
}
