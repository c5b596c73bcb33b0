package backup

import (
	"crypto/rand"
	"fmt"
	"io"
	"net/url"
	"os"
	"path/filepath"
	"strings"

	"modmirror/replicate"
)

// workDirPrefix begins the name of a work directory, which holds an unencrypted copy of the catalog
// and the tiles. A backup locks its work directory before it writes there.
const workDirPrefix = ".modmirror-backup-"

// workDirSuffix ends the names of this host's work directories. On a network file system, the lock of
// a directory can be invisible to other hosts.
func workDirSuffix() string {
	host, _ := os.Hostname() // an empty name works too
	return "@" + url.QueryEscape(host)
}

// workPath returns an unused name for a work directory below dir.
func workPath(dir string) string {
	return filepath.Join(dir, workDirPrefix+rand.Text()+workDirSuffix())
}

// removeAbandoned removes the work directories that killed backups on this host have left in dir.
// A failure is only a warning, because the new backup matters more.
func removeAbandoned(dir string, log io.Writer) {
	entries, _ := os.ReadDir(dir) // not every backup needs a temporary directory
	suffix := workDirSuffix()

	for _, e := range entries {
		if !strings.HasPrefix(e.Name(), workDirPrefix) || !strings.HasSuffix(e.Name(), suffix) {
			continue
		}

		// Look for files first: a backup that has none may be about to take its lock.
		work := filepath.Join(dir, e.Name())
		if files, _ := os.ReadDir(work); len(files) == 0 || !replicate.IsUnlocked(work) {
			continue
		}

		if err := os.RemoveAll(work); err != nil {
			fmt.Fprintf(log, "warning: a killed backup left unencrypted files (%v); delete %q\n", err, work)
		}
	}
}
