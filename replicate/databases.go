package replicate

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/mod/sumdb/note"

	"modmirror/mirror/artifact"
	"modmirror/mirror/disk"
	"modmirror/replicate/catalog"
)

// Which checksum databases count is each node's own setting. The catalog has the keys that the cluster knows, and Apply judges
// by them, so that all nodes compute the same. But anybody with the cluster token can have a key added there, and so can one node
// with a stray setting. So a node holds what it reads, and what it proposes as leader, against the keys that it was itself
// started with, now or earlier:
//
//	databases.json  {"format":1,"keys":["sum.golang.org+033de0ae+Ac4zctda0e5eza+HJyk9SxEdh+s3Ux18htTTAD8OuAn8"]}
//
// A directory without that file was restored from a backup, or no version has run on it that writes the file: the keys in its catalog count
// as its own. A new node has an empty catalog then, and receives the others' later.

const databasesName = "databases.json"

type databasesFile struct {
	Format int      `json:"format"`
	Keys   []string `json:"keys"`
}

// loadDatabases reads the keys of earlier starts and adds those of this one.
func (n *Node) loadDatabases() error {
	if n.config.Databases == nil {
		return nil
	}
	path := filepath.Join(n.config.Dir, databasesName)
	var file databasesFile
	b, err := os.ReadFile(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err = n.catalog.View(func(s catalog.Tx) error {
			file.Keys = s.Trusted()
			return nil
		})
	case err == nil:
		if err = json.Unmarshal(b, &file); err == nil && file.Format > 1 {
			err = catalog.Newer(path+" has format", uint64(file.Format), 1)
		}
	}
	if err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	own := catalog.Databases{}
	for _, key := range slices.Concat(file.Keys, n.config.Databases) {
		own[key] = true
	}
	n.own = own
	n.catalog.Accept(own)
	if b != nil && len(own) == len(file.Keys) {
		return nil
	}
	file = databasesFile{1, slices.Sorted(maps.Keys(own))}
	err = disk.ReplaceJSON(path, file)
	if disk.IsFull(err) {
		n.log.Warn("the disk is full: the checksum databases are not noted yet", "err", err)
		return nil
	}
	return err
}

// warnOfForeign tells once of each database in the catalog that this node does not accept.
func (n *Node) warnOfForeign(told map[string]bool) {
	if n.own == nil {
		return
	}
	var found map[string]string
	if err := n.catalog.View(func(s catalog.Tx) error { found = s.Foreign(n.own); return nil }); err != nil {
		return // it is told where something is read
	}
	for db, key := range found {
		if told[key] {
			continue
		}
		told[key] = true
		n.log.Error("another node had the cluster accept a checksum database that this node was never started with: its records are refused here; name it in --sumdb of every node, or take it out of that of the others", "database", db, "key", key)
		if n.config.OnForeignDatabase != nil {
			n.config.OnForeignDatabase(db, key)
		}
	}
}

// admits reports whether this node, as leader, proposes c: not what it would refuse to serve.
func (n *Node) admits(c catalog.Command) error {
	if n.own == nil {
		return nil
	}
	db := ""
	switch c := c.(type) {
	case catalog.TrustCommand:
		if v, err := note.NewVerifier(c.Key); err == nil && !n.own[c.Key] {
			// It passes when this node is started with the database, too: whoever asks may try again.
			return fmt.Errorf("leader %s: checksum database %s (key %s): %w: %w", n.Self().Name, v.Name(), c.Key, catalog.ErrForeignDatabase, artifact.ErrUnavailable)
		}
		return nil
	case catalog.PublishCommand:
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
	if err := n.catalog.View(func(s catalog.Tx) error { return s.Accepts(n.own, db) }); err != nil {
		return fmt.Errorf("leader %s: %w", n.Self().Name, err)
	}
	return nil
}
