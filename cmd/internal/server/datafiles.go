package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate/catalog"
)

const dataFilesEvery = 2 * time.Second

// watchDataFiles stops the node's writes when one of its databases is deleted. Writes to an open file
// would still succeed, and vanish with the process.
func (n *Node) watchDataFiles(ctx context.Context) {
	names := []string{catalog.Name, "raft/raft.db", "node.json"}
	for missed := ""; artifact.Sleep(ctx, dataFilesEvery); {
		missing := ""
		for _, name := range names {
			if _, err := os.Stat(filepath.Join(n.config.DataDir, name)); errors.Is(err, fs.ErrNotExist) {
				missing = name
			}
		}

		if missing != "" && missing == missed { // not a file that is being replaced
			_ = n.health.Fail(fmt.Errorf("%s was deleted from the data directory; if this is the only node, keep it running, "+
				"run modmirror backup DIRECTORY, and restore that; otherwise replace the node: %w", missing, artifact.ErrUnavailable))
			return
		}
		missed = missing
	}
}
