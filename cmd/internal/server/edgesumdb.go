package server

import (
	"fmt"
	"path/filepath"

	"modmirror/mirror/artifact"
	"modmirror/sumdb/relay"
)

// openSumDB opens this edge's cached copy of the centre's own checksum database.
func (o *edgeFeature) openSumDB() *relay.DB {
	n := o.n
	c := relay.Config{
		Dir:    filepath.Join(n.config.DataDir, "own-sumdb"),
		Centre: n.sources.centre(""),
		Stored: n.replica.Catalog,
		Names:  o.sumDBNames,
		Health: n.health,
		Log:    n.log,
	}
	for _, spec := range n.sources.specs {
		c.Public = append(c.Public, spec.Name)
	}

	db := relay.New(c)
	n.parts.add(part{close: db.Close})
	return db
}

// sumDBNames returns the checksum database names under which the centre signs or has signed its own
// log. They come from the signed rules that the centre sends to this edge.
func (o *edgeFeature) sumDBNames() (names []relay.Name, err error) {
	r := o.n.rules.centreRules.Current()
	if r == nil {
		return nil, fmt.Errorf("this node has no rules from its primary mirror yet: %w", artifact.ErrUnavailable)
	}

	for _, db := range r.OwnDatabases {
		names = append(names, relay.Name{Key: db.Key, Ended: db.Ended})
	}
	return names, nil
}
