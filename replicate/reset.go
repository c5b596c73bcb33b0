package replicate

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"modmirror/replicate/catalog"
)

// ErrAlone means that a reset would discard the only catalog of a cluster.
var ErrAlone = errors.New("this node is the only member of its cluster, so no other node has its catalog")

// ErrNothingToReset means that the directory contains neither a Raft log nor a catalog.
var ErrNothingToReset = errors.New("there is no node in this directory")

// asidePrefix begins the name of the directory with the files of a node that was reset.
const asidePrefix = "old-node-"

// BlobDir returns the directory whose store has the blobs of the catalog in dir. That is dir itself,
// unless [Reset] has moved the catalog there, and left the blobs in the data directory.
func BlobDir(dir string) string {
	if abs, err := filepath.Abs(dir); err == nil && strings.HasPrefix(filepath.Base(abs), asidePrefix) {
		return filepath.Dir(abs)
	}
	return dir
}

// Reset prepares a stopped node's data directory for use by a new node. Blobs and checksum database
// tiles are kept, which is safe because they are verified before use. Reset moves node.json, the
// log, the catalog and any other named files to a new subdirectory, whose path it returns. The
// files need not be readable, and none is deleted.
//
// node.json is moved first, so that the old node id can never be used without the log that records
// its votes. After a crash, Open refuses the remaining files, and another Reset completes the work.
//
// The error matches [ErrLocked] if a node is running in dir, and [ErrNothingToReset] if dir
// contains neither a log nor a catalog. Unless force is set, it matches [ErrAlone] if the catalog
// is readable and lists only one member.
func Reset(dir string, force bool, others ...string) (asideDir string, err error) {
	if err := checkNotRestoring(dir); err != nil {
		return "", err
	}
	lock, err := Lock(dir)
	if err != nil {
		return "", err
	}
	defer lock.Close()

	if err := checkReset(dir, force); err != nil {
		return "", err
	}
	names, err := existingFiles(dir, resetOrder(others...)...)
	if err != nil {
		return "", err
	}

	asideDir = filepath.Join(dir, asidePrefix+time.Now().UTC().Format("20060102T150405.000"))
	if err := os.Mkdir(asideDir, 0o700); err != nil {
		return "", err
	}
	for _, name := range names {
		if err := moveAside(dir, asideDir, name); err != nil {
			return "", err
		}
	}
	return asideDir, nil
}

// ResetFrom returns the cluster that the data directory left by its last [Reset], or "" if that is
// unknown, for example because the old files are deleted.
func (n *Node) ResetFrom() string {
	dirs, _ := fs.Glob(os.DirFS(n.dir.path), asidePrefix+"*") // the pattern is valid
	if len(dirs) == 0 {
		return ""
	}

	// A damaged file proves nothing. After a join, node.json lacks the cluster until the next start.
	last := filepath.Join(n.dir.path, slices.Max(dirs))
	id, _ := readIdentity(identityPath(last))
	histories, _ := readHistories(last)
	return cmp.Or(id.Cluster, histories.Cluster)
}

// resetOrder returns the files in the order in which they are moved. refused.json is last, because
// it does no harm if a crash leaves it behind: it applies only to the old node id.
func resetOrder(others ...string) []string {
	names := []string{"node.json", "formed.json"}
	names = append(names, others...)
	return append(names, "raft", "catalog.db", historiesName, refusedName)
}

func checkReset(dir string, force bool) error {
	have, err := existingFiles(dir, "raft", "catalog.db")
	if err != nil {
		return err
	}
	if len(have) == 0 {
		return ErrNothingToReset
	}

	c, err := OpenCatalog(dir)
	if errors.Is(err, ErrLocked) {
		return err
	}
	if err != nil {
		return nil // allow the reset, which is the remedy for an unreadable catalog
	}
	defer c.Close()

	members, err := viewValue(c.catalog, func(s catalog.Tx) int {
		conf, _ := s.Members()
		return len(conf.Servers)
	})
	if err == nil && members == 1 && !force {
		return ErrAlone
	}
	return nil
}

// existingFiles returns those of the named files that exist in dir, in the given order.
func existingFiles(dir string, names ...string) (found []string, err error) {
	for _, name := range names {
		have, err := exists(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		if have {
			found = append(found, name)
		}
	}
	return found, nil
}

// moveAside moves dir/name to aside/name, and fsyncs both parent directories.
func moveAside(dir, aside, name string) error {
	from := filepath.Join(dir, name)
	to := filepath.Join(aside, name)
	if err := os.MkdirAll(filepath.Dir(to), 0o700); err != nil {
		return err
	}
	if err := os.Rename(from, to); err != nil {
		return fmt.Errorf("move %s aside: %w", name, err)
	}
	return errors.Join(syncDir(filepath.Dir(to)), syncDir(filepath.Dir(from)))
}
