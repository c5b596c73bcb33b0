package own

import (
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/tlog"

	"modmirror/mirror/artifact"
)

// Other nodes can poll a node's status before its signer has run.
func TestLostHeadIsReportedBeforeTheSignerRuns(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run(withoutOption).wantVerified(1)
		c.stop()
		if lost := New(c.db.config).LostHeads(); len(lost) > 0 {
			t.Fatalf("LostHeads without a rollback = %v, want none", lost)
		}

		later := tlog.Tree{N: 2, Hash: tlog.RecordHash([]byte("lost"))}
		check(t, os.WriteFile(c.db.signer(name).headFile(), tlog.FormatTree(later), 0o600))
		if got := New(c.db.config).LostHeads()[name]; got != later {
			t.Errorf("LostHeads after a rollback = %v, want %v", got, later)
		}
	})
}

func TestNoHeadUntilOtherNodesHaveReported(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		c := w.newCluster().run(withoutOption).wantVerified(1)

		var reported atomic.Bool
		c.restart(withoutOption, func(config *Config) {
			config.LostHeads = func(string) ([]tlog.Tree, error) {
				if !reported.Load() {
					return nil, fmt.Errorf("no reports: %w", artifact.ErrUnavailable)
				}
				return nil, nil
			}
		})
		c.wantNoHead(2, Active, "no reports")

		reported.Store(true)
		time.Sleep(maxBackoff)
		c.wantVerified(2)
	})
}
