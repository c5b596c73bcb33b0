//go:build slow

package e2e

import (
	"path/filepath"
	"testing"

	"modmirror/cmd/e2e/harness"
)

// The recorder is needed only at a release, and must still work then.
func TestLastReleaseCanBeRecorded(t *testing.T) {
	t.Parallel()
	kinds := []storedKind{storedNode, storedCluster, storedBucket, storedBundles, storedEdge, storedLogin, storedTags}
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) {
			t.Parallel()
			archive := filepath.Join(t.TempDir(), "archive")
			kind.write(t, harness.LastRelease, archive)
			kind.test(t, harness.LastRelease, archive)
		})
	}
}
