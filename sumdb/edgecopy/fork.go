package edgecopy

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/base/report/problem"
	"modmirror/sumdb"
)

var errFork = fmt.Errorf("has signed two histories that contradict each other, so its new records are refused: %w",
	artifact.ErrVerification)

// refuseFork records the evidence of a fork, and returns the error for clients. Only the first
// evidence is kept: a forked log keeps growing, and saving each new head would fill the disk.
func (c *logCopy) refuseFork(f artifact.Fork) error {
	if !c.hasEvidence() && c.fork.CompareAndSwap(nil, &f) {
		c.log.Error("the primary mirror's checksum database has signed two histories", "evidence", f.String())
		// If this write fails, Run retries it and reports the error.
		_ = c.saveFork()
	}
	return fmt.Errorf("checksum database %s %w", c.name, errFork)
}

func (c *logCopy) saveFork() error {
	f := c.fork.Load()
	if f == nil {
		return nil
	}

	path, _, err := sumdb.WriteEvidence(c.dir, *f)
	if err != nil {
		return err
	}

	c.fork.Store(nil)
	c.log.Error("the evidence of the fork is in a file, for the operator of the primary mirror", "file", path)
	return nil
}

// hasEvidence reports whether a fork has been detected and the operator has not yet deleted the
// evidence file.
func (c *logCopy) hasEvidence() bool {
	if c.fork.Load() != nil {
		return true
	}
	// Ignore the error, because the directory does not exist until a fork is detected.
	files, _ := os.ReadDir(filepath.Join(c.dir, "evidence"))
	return slices.ContainsFunc(files, func(f os.DirEntry) bool { return !strings.Contains(f.Name(), disk.TempMark) })
}

// Problems reports persistent faults in this edge's copies of the centre's checksum databases. The
// messages never contain module paths. An outage of the centre is not included, because the client
// that polls the centre reports that.
func (db *DB) Problems(l *problem.List) {
	names, _ := db.config.Names() // on error, treat the list as empty
	for _, n := range names {
		c, err := db.copyOf(n.Key)
		switch {
		case err != nil:
			l.Add(problem.OwnSumDB, err.Error(), "")
		case c.hasEvidence() && !n.Ended:
			l.Add(problem.OwnSumDBFork,
				fmt.Sprintf("checksum database %s: the primary mirror has signed two histories; the evidence is in this node's log and data directory",
					c.name),
				"the operator of the primary mirror must create a key with a new name, and retire this one")
		case c.faulty.Load():
			l.Add(problem.OwnSumDB,
				fmt.Sprintf("checksum database %s: its copy is incomplete, so lookups can fail in an outage", c.name),
				"see the node's log")
		}
	}
}
