package edge

import (
	"fmt"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/edgecopy"
)

// openSumDB opens this edge's cached copy of the centre's own checksum database.
func (e *Edge) openSumDB() *edgecopy.DB {
	c := edgecopy.Config{
		Dir:    filepath.Join(e.config.Settings.DataDir, "own-sumdb"),
		Centre: e.Endpoint(""),
		Stored: e.storage.Replica.Catalog,
		Names:  e.sumDBNames,
		Health: e.storage.Health,
		Log:    e.log,
	}
	for _, spec := range e.storage.Databases {
		c.Public = append(c.Public, spec.Name)
	}
	return edgecopy.New(c)
}

// sumDBNames returns the checksum database names under which the centre signs or has signed its own
// log. They come from the signed rules that the centre sends to this edge.
func (e *Edge) sumDBNames() (names []edgecopy.Name, err error) {
	r := e.storage.Rules.Current()
	if r == nil {
		return nil, fmt.Errorf("this node has no rules from its primary mirror yet: %w", artifact.ErrUnavailable)
	}

	for _, db := range r.OwnDatabases {
		names = append(names, edgecopy.Name{Key: db.Key, Ended: db.Ended, Migrates: db.Migrates})
	}
	return names, nil
}
