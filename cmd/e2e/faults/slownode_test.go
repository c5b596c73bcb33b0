//go:build faults

package faults

import (
	"net/http"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// One node's writes take an hour. Even before it counts as hung, clients of other nodes get all
// modules, also those that the slow node would fetch or commit.
func TestSlowNode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		leads bool
		rule  string
	}{
		"blobs":    {false, "blob.fsync 1+ delay 1h"},
		"tiles":    {false, "tile.fsync 1+ delay 1h"},
		"the log":  {false, "log.store 1+ delay 1h"},
		"catalog":  {false, "apply.written 1+ delay 1h"},
		"a leader": {true, "log.store 1+ delay 1h"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newFaultSite(t, 3, 85)
			for _, n := range s.Nodes {
				n.Env = append(n.Env, "MODMIRROR_FAULTS_LIMITS=hung-milliseconds=36000000")
			}
			s.begin()
			slow, others := s.waitLeader()
			asked := others[1]
			if !c.leads {
				slow = others[0]
			}
			s.arm(slow, c.rule)
			m := s.fresh(slow, 10<<10)
			for _, k := range []artifact.Kind{artifact.Mod, artifact.Zip} {
				if a, err := s.ask(asked, harness.ArtifactPath(m, k)); err != nil || a.Code != http.StatusOK || !a.Committed {
					t.Errorf("%v: %d, committed %t, %v: %.300s", k, a.Code, a.Committed, err, a.Body)
				}
			}
		})
	}
}
