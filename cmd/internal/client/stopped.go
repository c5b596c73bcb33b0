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
// catalog is nil, and isLocal reports whether this process can read its data directory. If
// c.DataDir is empty, Stopped sets it to the directory that it finds.
func (c *Client) Stopped() (cat *replicate.Catalog, isLocal bool, err error) {
	if err := c.checkPort(); err != nil {
		return nil, false, err
	}

	dir := stoppedDataDir(c.DataDir)
	cat, err = OpenCatalog(dir)
	locked := errors.Is(err, replicate.ErrLocked)
	isMissing := errors.Is(err, fs.ErrNotExist) || errors.Is(err, backup.ErrNoCatalog)

	// Most commands would use the running mirror. A backup of the other one could go unnoticed.
	if all := runfile.All(); c.DataDir == "" && c.Peer == "" && cat != nil && len(all) > 0 {
		return nil, false, errors.Join(cat.Close(), config.Errorf(
			"%s has a stopped mirror, and another one runs on %s; choose one with --data-dir", dir, all[0].DataDir))
	}

	if c.DataDir == "" && (cat != nil || locked) {
		c.DataDir = dir
	}

	switch {
	case c.Peer != "" && cat != nil:
		// --peer selects a running node, so the stopped node in dir must be a different one.
		return nil, false, cat.Close()
	case c.Peer != "" || locked:
		// A node keeps its data directory locked while it runs.
		return nil, locked, nil
	case c.DataDir == "" && isMissing:
		// The default directory has no catalog, so look for a node that runs in another directory.
		if err := c.Locate(); err != nil {
			return nil, false, err
		}
		return nil, backup.HasCatalog(c.DataDir) == nil, nil
	case isMissing:
		// The catalog file is missing, but the node may still be running with the deleted file
		// open.
		preferNone := func(runfile.Node) bool { return false }
		if node, _ := runfile.Find(c.DataDir, config.DefaultDataDir, preferNone); node != nil {
			return nil, false, nil
		}
	}
	return cat, false, err
}

// stoppedDataDir returns dir, or a default if dir is empty. The default is ./modmirror-data, unless
// no mirror is running and only the systemd unit's data directory contains a catalog. In that case
// the default is the unit's directory.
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
	dataDir := stoppedDataDir(dir)
	if _, err := os.Stat(dataDir); dir == "" && errors.Is(err, fs.ErrNotExist) {
		if all := runfile.All(); len(all) > 0 {
			return "", RunningError(all[0].DataDir, advice)
		}
	}
	return dataDir, nil
}

// RunningError returns the error for a command that needs a stopped mirror but finds one running in
// dir.
func RunningError(dir, advice string) error {
	return fmt.Errorf("a mirror is running on %s: %s", dir, advice)
}

// OpenCatalog opens the catalog of a stopped mirror for reading.
func OpenCatalog(dir string) (*replicate.Catalog, error) {
	c, err := backup.OpenCatalog(dir)
	return c, WithSudoHint(err)
}
