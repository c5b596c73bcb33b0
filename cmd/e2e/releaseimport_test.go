//go:build slow

package e2e

import (
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The command of this tree imports into a node of the last release, and the reverse.
func TestImportWithRelease(t *testing.T) {
	t.Parallel()
	for _, oldNode := range []bool{true, false} {
		s := newMoveSite(t)
		all := stockVersions(s, "example.com/m", 40)
		node, command := s.Site, releaseSite(s.Site, harness.LastRelease)
		if oldNode {
			node, command = command, node
		}

		p := node.Start()
		s.WantExit(s.Command(command.Bin, "import", "store", "--data-dir", s.Data), 0, "40 imported")
		wantStored(s, p, all...)
	}
}
