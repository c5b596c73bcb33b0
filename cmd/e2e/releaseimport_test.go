//go:build slow

package e2e

import (
	"testing"
)

// The command of this tree imports into a node of a release, and the reverse. The third release has
// no batches.
func TestImportWithRelease(t *testing.T) {
	t.Parallel()
	forRecentReleases(t, testImportWithRelease)
}

func testImportWithRelease(t *testing.T, commit string) {
	for _, oldNode := range []bool{true, false} {
		s := newMoveSite(t)
		all := stockVersions(s, "example.com/m", 40)
		node, command := s.Site, releaseSite(t, s.Site, commit)
		if oldNode {
			node, command = command, node
		}

		p := node.Start()
		s.WantExit(s.Command(command.Bin, "import", "store", "--data-dir", s.Data), 0, "40 imported")
		wantStored(s, p, all...)
	}
}
