package usage

import (
	"context"
	"os"
	"testing"
	"testing/synctest"
	"time"
)

func TestCountsLostInACrashAreMarked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		dir, crashedDir := t.TempDir(), t.TempDir()
		n := openNode(t, dir)
		n.serve(7)
		ctx, stop := context.WithCancel(t.Context())
		go n.Run(ctx)
		time.Sleep(time.Minute)

		if err := os.CopyFS(crashedDir, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		stop()
		synctest.Wait()

		if f := openNode(t, dir).Figures(t.Context(), Hour, AllModules); f.Crashed {
			t.Error("the figures are marked after a regular stop")
		}

		crashed, peer := openNode(t, crashedDir), openNode(t, t.TempDir())
		crashed.serve(1)
		peer.others = []Peer{{Reachable: true, Ask: func(ctx context.Context, have Cursor) (Report, error) {
			return crashed.Report(ctx, have), nil
		}}}
		for name, node := range map[string]*testNode{"the node": crashed, "its peer": peer} {
			for _, period := range Periods {
				f := node.Figures(t.Context(), period, AllModules)
				if last := f.Steps[len(f.Steps)-1]; !f.Crashed || !last.Partial {
					t.Errorf("%s, %s: crashed = %v, partial = %v, want both",
						name, period.Name, f.Crashed, last.Partial)
				}
			}
		}

		time.Sleep(time.Hour)
		if f := crashed.Figures(t.Context(), Hour, AllModules); f.Crashed {
			t.Error("the figures of the hour after the crash are marked")
		}
	})
}
