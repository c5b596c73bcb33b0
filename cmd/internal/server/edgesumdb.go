package server

import (
	"context"
	"fmt"
	"path/filepath"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/sumdb/relay"
)

// openSumDB opens the copy of the centre's own checksum database.
func (o *obedience) openSumDB() error {
	n := o.n
	specs, err := config.ParseDatabases(n.config.SumDB)
	if err != nil {
		return err
	}
	c := relay.Config{Dir: filepath.Join(n.config.DataDir, "own-sumdb"), Centre: o.below(""), Stored: n.replica.Catalog,
		Names: o.sumDBNames, Health: n.health, Log: n.log}
	for _, spec := range specs {
		c.Public = append(c.Public, spec.Name)
	}
	o.sumDB = relay.New(c)
	n.closers = append(n.closers, o.sumDB.Close)
	return nil
}

// sumDBNames returns the names of that database from the signed rules.
func (o *obedience) sumDBNames() (names []relay.Name, err error) {
	r := o.n.adopter.Current()
	if r == nil {
		return nil, fmt.Errorf("this node has no rules of its centre yet: %w", artifact.ErrUnavailable)
	}
	for _, db := range r.OwnDatabases {
		names = append(names, relay.Name{Key: db.Key, Ended: db.Ended})
	}
	return names, nil
}

// gosumdb returns the GOSUMDB for new clients of n, or "".
func gosumdb(ctx context.Context, n *Node) string {
	if n.edge != nil {
		return n.edge.sumDB.GOSUMDB(ctx)
	}
	return n.ownSumDB.GOSUMDB(ctx)
}
