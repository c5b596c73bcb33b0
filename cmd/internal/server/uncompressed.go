package server

import (
	"math"
	"path/filepath"

	"modmirror/mirror/base/disk"
	"modmirror/mirror/store/repack"
)

// repackMargin is the free space that repacked zips leave above the level of --low-disk.
const repackMargin = 200 << 20

// repackSettings keeps the repacked zips from being the reason for a low disk.
func repackSettings(n *Node) repack.Settings {
	spare := func() int64 {
		s := n.disk.Status()
		if s.Total == 0 { // the system does not tell
			return math.MaxInt64
		}
		low, _ := n.config.LowDisk.Of(disk.Usage{Total: s.Total})
		return int64(s.Free) - int64(low+low/4) - repackMargin // the state "low" ends a quarter above its level
	}
	return repack.Settings{Dir: filepath.Join(n.config.DataDir, "uncompressed"), Limit: int64(n.config.UncompressedSize),
		Spare: spare, Writable: n.checkWritable}
}
