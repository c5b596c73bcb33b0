package server

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/base/disk"
)

// edgeMarker is the file that marks the data directory of an edge.
const edgeMarker = "edge.txt"

// checkKindOfDir refuses to run a caching edge on a full mirror's data directory, because the edge
// would evict its zips. It also refuses the reverse, because an edge's catalog lists zips that are
// no longer on disk. When a caching edge first uses a directory, checkKindOfDir creates the
// edgeMarker file in it.
func checkKindOfDir(c config.Node) error {
	marker := filepath.Join(c.DataDir, edgeMarker)
	_, err := os.Stat(marker)
	marked := err == nil
	switch {
	case !marked && !errors.Is(err, fs.ErrNotExist):
		return dataDirError(c.DataDir, err)
	case marked == c.IsCache():
		return nil
	case marked && c.KeepsAll():
		return config.Errorf("--data-dir %s is the cache of an edge with --cache-size: for --keep-all, choose an empty directory, "+
			"or delete this one, while the primary mirror is reachable", c.DataDir)
	case marked:
		return config.Errorf("--data-dir %s belongs to an edge: start it with modmirror edge and --cache-size, or choose another directory",
			c.DataDir)
	}

	// This is a caching edge on an unmarked directory. Mark it, unless a mirror has used it.
	for _, name := range []string{"node.json", "blobs"} {
		if _, err := os.Stat(filepath.Join(c.DataDir, name)); !errors.Is(err, fs.ErrNotExist) {
			return config.Errorf("--data-dir %s has the data of a mirror, whose zips an edge would delete: choose an empty directory, "+
				"or replace --cache-size with --keep-all", c.DataDir)
		}
	}

	const text = "This is the cache of a modmirror edge. While the edge is stopped, it can be deleted as a whole.\n"
	if err := disk.Replace(marker, []byte(text)); err != nil {
		return dataDirError(c.DataDir, err)
	}
	return nil
}
