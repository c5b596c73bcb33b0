package replicate

import (
	"fmt"
	"log/slog"
	"maps"
	"path/filepath"
	"slices"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/replicate/catalog"
)

// Each node decides for itself which checksum databases it accepts. Raft log entries are applied
// using the keys in the catalog, so that all nodes compute the same state. But any holder of the
// cluster token, or one misconfigured node, can add a key there. A node therefore trusts only the
// databases that it has itself been configured with, now or in the past. It neither serves data
// from other databases nor, as the leader, commits such data. It keeps the trusted keys in a file:
//
//	databases.json  {"format":1,"keys":["sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"]}
//
// If the file is missing, as after a restore or an upgrade, the keys in the catalog are accepted.
// A new node also lacks the file, but its catalog is empty, so it accepts only its configured keys.

const (
	databasesName   = "databases.json"
	databasesFormat = 1
)

type databasesFile struct {
	Format int      `json:"format"`
	Keys   []string `json:"keys"`
}

// databaseFilter decides which checksum databases this node accepts.
type databaseFilter struct {
	catalog   *catalog.DB
	log       *slog.Logger
	onForeign func(database, key string) // may be nil

	// accepted is the set of trusted database keys, or nil to accept every database. It does not
	// change after load returns.
	accepted catalog.Databases
	// warned is the set of untrusted keys that have already been logged. Only reportForeignKeys
	// accesses it.
	warned map[string]bool
}

// load adds the configured keys to the keys saved by earlier runs of this node, and saves the
// result.
func (f *databaseFilter) load(dir string, configured []string) error {
	if configured == nil {
		return nil
	}

	path := filepath.Join(dir, databasesName)
	var file databasesFile
	found, err := disk.ReadJSON(path, &file)
	if !found {
		file.Keys, err = viewValue(f.catalog, catalog.Tx.Trusted)
	} else if err == nil && file.Format > databasesFormat {
		err = catalog.Newer(path+" has format", uint64(file.Format), databasesFormat)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}

	accepted := catalog.Databases{}
	for _, key := range slices.Concat(file.Keys, configured) {
		accepted[key] = true
	}
	f.accepted = accepted
	f.catalog.Accept(accepted)

	if found && len(accepted) == len(file.Keys) {
		return nil
	}
	file = databasesFile{Format: databasesFormat, Keys: slices.Sorted(maps.Keys(accepted))}
	err = disk.ReplaceJSON(path, file)
	if disk.IsFull(err) {
		f.log.Warn("the disk is full: the list of checksum databases is not saved yet", "err", err)
		return nil
	}
	return err
}

// reportForeignKeys logs an error for each checksum database key in the catalog that this node does
// not trust. Each key is reported only once.
func (f *databaseFilter) reportForeignKeys() {
	if f.accepted == nil {
		return
	}

	found, err := viewValue(f.catalog, func(s catalog.Tx) map[string]string { return s.Foreign(f.accepted) })
	if err != nil {
		return // ordinary reads of the catalog will report this error
	}

	for db, key := range found {
		if f.warned[key] {
			continue
		}

		f.warned[key] = true
		f.log.Error("another node added a checksum database that this node was never started with: "+
			"its records are refused here; compare --sumdb on all nodes",
			"database", db, "key", key)
		if f.onForeign != nil {
			f.onForeign(db, key)
		}
	}
}

// check returns an error if the command refers to a checksum database that this node does not
// accept. This keeps a leader from committing data that it would refuse to serve.
func (f *databaseFilter) check(c catalog.Command, leader string) error {
	if f.accepted == nil {
		return nil
	}

	db := ""
	switch c := c.(type) {
	case catalog.TrustCommand:
		if v, err := note.NewVerifier(c.Key); err == nil && !f.accepted[c.Key] {
			// The caller may retry: the command will succeed once the leader is restarted with this
			// key.
			return fmt.Errorf("leader %s: checksum database %s (key %s): %w: %w",
				leader, v.Name(), c.Key, catalog.ErrForeignDatabase, artifact.ErrUnavailable)
		}
		return nil
	case catalog.PublishCommand:
		db = c.Manifest.Record.Database
	case catalog.PublishWithHeadCommand:
		db = c.Manifest.Record.Database
	case catalog.RepublishCommand:
		db = c.Manifest.Record.Database
	case catalog.AppendRecordCommand:
		db = c.Manifest.Record.Database
	case catalog.HeadCommand:
		db = c.Database
	case catalog.ForkCommand:
		db = c.Fork.Database
	default:
		return nil
	}

	if err := f.catalog.View(func(s catalog.Tx) error { return s.Accepts(f.accepted, db) }); err != nil {
		return fmt.Errorf("leader %s: %v: %w", leader, err, artifact.ErrUnavailable) // its settings are at fault
	}
	return nil
}
