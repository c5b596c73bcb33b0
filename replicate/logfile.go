package replicate

import (
	"errors"
	"fmt"
	"path/filepath"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
	"modmirror/replicate/raftadapter"
)

func logDir(dir string) string { return filepath.Join(dir, "raft") }

func logPath(dir string) string { return filepath.Join(logDir(dir), "raft.db") }

// logOptions returns bbolt's options for the log. Unlike the catalog, the log does not persist its
// freelist, because compaction frees many pages and each commit would rewrite the long list. bbolt
// instead rebuilds the list on open by scanning the file, which is small enough for that.
func logOptions() *bbolt.Options {
	opt := *bbolt.DefaultOptions
	opt.Timeout = catalog.LockWait
	opt.NoFreelistSync = true
	opt.FreelistType = bbolt.FreelistMapType
	return &opt
}

// openLog opens an existing, intact log. It never creates a log, because a node that lost its
// stored term and vote could vote twice in one term.
func openLog(path string) (store *raftadapter.SealedLog, err error) {
	err = catalog.InspectBolt(path, *logOptions(), func(tx *bbolt.Tx) error {
		if err := catalog.CheckPages(path); err != nil {
			return fmt.Errorf("%s: %w", path, err)
		}
		for _, name := range []string{"logs", "conf"} {
			if tx.Bucket([]byte(name)) == nil {
				return fmt.Errorf("%s is not a raft log: it lacks the bucket %q", path, name)
			}
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	return newLog(path, logOptions())
}

// newLog opens the log at path without checking it for damage. Unless opt.ReadOnly is set, an empty
// file is initialized as an empty log.
func newLog(path string, opt *bbolt.Options) (*raftadapter.SealedLog, error) {
	bolt, err := raftadapter.CatchPanicValue(func() (*raftboltdb.BoltStore, error) {
		return raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: opt, NoSync: opt.NoSync})
	})
	if err != nil {
		return nil, catalog.BoltError(path, err)
	}
	return &raftadapter.SealedLog{BoltStore: bolt}, nil
}

// createLog creates the log at path, unless it exists. If servers is not empty, it writes the first
// entry of a new cluster. The file is renamed into place only afterwards, because raft cannot
// recover from a log that has a term but lacks that entry.
func createLog(path string, conf *raft.Config, trans raft.Transport, servers []raft.Server) error {
	return disk.Create(path, func(tmp string) error {
		opt := logOptions()
		opt.NoSync = true // disk.Create fsyncs the file before renaming it into place
		store, err := newLog(tmp, opt)
		if err != nil {
			return err
		}

		err = store.Set(keyNode, []byte(conf.LocalID))
		if err == nil && len(servers) > 0 {
			members := raft.Configuration{Servers: servers}
			err = raft.BootstrapCluster(conf, store, store, raft.NewDiscardSnapshotStore(), trans, members)
		}
		return errors.Join(err, store.Close())
	})
}
