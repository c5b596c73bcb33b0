package replicate

import (
	"path/filepath"
	"slices"
	"testing"

	"modmirror/mirror/base/disk"
)

// Open syncs the directories before node.json relies on their files, because the process that
// created them may have died.
func TestSettleSyncsDirectories(t *testing.T) {
	dir := t.TempDir()
	openNode(t, Config{Dir: dir}).Close()
	var syncs []string
	defer func() { syncDir = disk.SyncDir }()
	syncDir = func(dir string) error {
		syncs = append(syncs, dir)
		return disk.SyncDir(dir)
	}
	openNode(t, Config{Dir: dir}).Close()
	for _, want := range []string{dir, filepath.Join(dir, "raft")} {
		if !slices.Contains(syncs, want) {
			t.Errorf("%s is not fsynced at a start: %q", want, syncs)
		}
	}
}
