//go:build slow

package e2e

import (
	"testing"
)

// The command of this tree imports into a node of a release, which has no batches, and the reverse.
func TestImportWithRelease(t *testing.T) {
	t.Parallel()
	for _, oldNode := range []bool{true, false} {
		s := newMoveSite(t)
		all := stockVersions(s, "example.com/m", 40)
		node, command := s.Site, releaseSite(t, s.Site)
		if oldNode {
			node, command = command, node
		}

		p := node.Start()
		s.Prints(s.Program(command.Bin, "import", "store", "--data-dir", s.Data), 0, "40 imported")
		wantStored(s, p, all...)
	}
}
