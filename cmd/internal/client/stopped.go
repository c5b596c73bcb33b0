package client

import (
	"errors"
	"fmt"
	"io/fs"
	"os"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/config/runfile"
	"modmirror/replicate"
	"modmirror/replicate/backup"
)

// Stopped opens the catalog of the selected node if that node is stopped. If it is running, the
// catalog is nil, and isLocal reports whether this process can read its data directory.
func (c *Client) Stopped() (cat *replicate.Catalog, isLocal bool, err error) {
	if err := c.checkPort(); err != nil {
		return nil, false, err
	}

	dir := stoppedDataDir(c.DataDir)
	cat, err = OpenCatalog(dir)
	locked := errors.Is(err, replicate.ErrLocked)
	if c.DataDir == "" && (cat != nil || locked) {
		c.DataDir = dir
	}

	switch {
	case c.Peer != "" && cat != nil:
		return nil, false, cat.Close()
	case c.Peer != "" || locked:
		return nil, locked, nil
	case c.DataDir == "" && (errors.Is(err, fs.ErrNotExist) || errors.Is(err, backup.ErrNoCatalog)):
		if err := c.Locate(); err != nil {
			return nil, false, err
		}
		return nil, backup.HasCatalog(c.DataDir) == nil, nil
	case errors.Is(err, fs.ErrNotExist) || errors.Is(err, backup.ErrNoCatalog):
		// The catalog file is missing, but the node may still be running with the deleted file
		// open.
		if r, _ := runfile.Find(c.DataDir, "", func(runfile.Node) bool { return false }); r != nil {
			return nil, false, nil
		}
	}
	return cat, false, err
}

// stoppedDataDir returns dir, or the default data directory if dir is empty. That is normally
// ./modmirror-data. If only the systemd unit's directory has a catalog and no mirror is running, it
// is the unit's directory.
func stoppedDataDir(dir string) string {
	if dir != "" {
		return dir
	}

	err := backup.HasCatalog(runfile.SystemDataDir)
	unitHasData := err == nil || errors.Is(err, fs.ErrPermission)
	if unitHasData && backup.HasCatalog(config.DefaultDataDir) != nil && len(runfile.All()) == 0 {
		return runfile.SystemDataDir
	}
	return config.DefaultDataDir
}

// StoppedDir returns the data directory for a command that needs a stopped mirror. If it finds
// only a running mirror, it returns a [RunningError].
func StoppedDir(dir, advice string) (string, error) {
	rest := stoppedDataDir(dir)
	if _, err := os.Stat(rest); dir == "" && errors.Is(err, fs.ErrNotExist) {
		if all := runfile.All(); len(all) > 0 {
			return "", RunningError(all[0].DataDir, advice)
		}
	}
	return rest, nil
}

// RunningError returns the error for a command that needs a stopped mirror but finds one running in
// dir.
func RunningError(dir, advice string) error {
	return fmt.Errorf("a mirror is running on %s: %s", dir, advice)
}

// OpenCatalog opens the catalog of a stopped mirror for reading.
func OpenCatalog(dir string) (*replicate.Catalog, error) {
	c, err := backup.OpenCatalog(dir)
	return c, OrSudo(err)
}
