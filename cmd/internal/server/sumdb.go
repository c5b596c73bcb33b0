package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/config"
	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch/resolve"
	"modmirror/mirror/upstream"
	"modmirror/mirror/web"
	"modmirror/replicate"
	"modmirror/sumdb"
)

func (n *storeLayer) openDatabase(ctx context.Context, spec sumdb.Spec) error {
	if err := n.trustDatabase(ctx, spec.Key); err != nil {
		return err
	}

	tiles, err := sumdb.OpenTiles(sumdb.TilesDir(n.config.DataDir, spec.Name))
	if err != nil {
		return err
	}
	n.parts.add(part{close: tiles.Close})
	tiles.Share(n.health)
	n.tiles = append(n.tiles, tiles)

	c := sumdb.Config{
		Key:     spec.Key,
		Catalog: n.replica.SumDBs,
		Tiles:   tiles,
		Private: n.modules.IsHidden,
		MayAsk:  n.checkPublic,
		Offline: n.config.Offline,
		Log:     n.log,
		Metrics: n.metrics,

		Retry:        n.retry,
		LookupBudget: n.config.Limits.Lookup,
	}

	c.Peers = func() (out []sumdb.Source) {
		for _, t := range n.cluster.Tiles(spec.Name) {
			out = append(out, t)
		}
		return out
	}
	c.Changes, c.Sync = sumChanges{n.replica.Catalog}, n.cluster.Raft.Sync
	// A node without upstream access does not need this, because addSources already routes all of
	// its requests to other nodes.
	if n.upstream != nil {
		c.Owner = func(m module.Version) sumdb.Source {
			if s, ok := n.peers.SumOwner(spec.Name, m); ok {
				return s
			}
			return nil
		}
	}
	if !n.config.Offline {
		if err := n.addSources(&c, spec); err != nil {
			return err
		}
	}

	db, err := sumdb.Open(c)
	if err != nil {
		return err
	}
	n.parts.add(part{run: db.Run, close: db.Close})
	n.databases = append(n.databases, db)
	return nil
}

// addSources sets the sources of a checksum database. Like the go command, a node asks the upstream
// proxies first and then the database itself. A database with a URL is asked only there. A node
// without upstream access asks other nodes.
func (n *storeLayer) addSources(c *sumdb.Config, spec sumdb.Spec) error {
	if n.config.Cluster.NoUpstream {
		c.Direct = n.peers.SumDB(spec.Name)
		return nil
	}
	if n.obeyed != nil {
		c.Direct = n.obeyed.below("/sumdb/" + spec.Name)
		return nil
	}

	url := spec.URL
	if url == "" {
		for _, e := range n.upstream.Entries() {
			c.Proxies = append(c.Proxies, e.Below("/sumdb/"+spec.Name))
		}
		url = spec.Direct()
	}
	site, err := upstream.NewEndpoint(url, n.upstreamConfig())
	if err != nil {
		return config.Errorf("--sumdb %s: %v", spec.Name, err)
	}
	n.parts.onClose(site.Close)
	c.Direct = site
	return nil
}

// trustDatabase commits the key of a checksum database, and waits for a leader if necessary. A
// leader without that key in --sumdb refuses it. This node then starts without the database, and
// retries in the background.
func (n *storeLayer) trustDatabase(ctx context.Context, key string) error {
	for try := 0; ; try++ {
		err := n.replica.SumDBs.TrustDatabase(ctx, key)
		if errors.Is(err, artifact.ErrRefused) && errors.Is(err, artifact.ErrUnavailable) {
			n.log.Warn("a checksum database of --sumdb is not in use yet: name it in --sumdb of every node, and restart them one after the other",
				"err", err)
			n.activity.Alarm("a checksum database of --sumdb is not in use yet: %v", err)
			n.unusedDatabases.Add(1)
			n.parts.start(ctx, func(ctx context.Context) { n.retryTrust(ctx, key) })
			return nil
		}
		if !errors.Is(err, artifact.ErrUnavailable) {
			return err
		}

		n.port.Waiting("it waits for a leader of the cluster: %v", err)
		if try == 0 {
			n.log.Info("waiting for a leader of the cluster", "err", err)
		}
		if !artifact.Sleep(ctx, time.Second) {
			return ctx.Err()
		}
	}
}

func (n *storeLayer) retryTrust(ctx context.Context, key string) {
	tick := time.NewTicker(5 * time.Second)
	defer tick.Stop()

	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		if err := n.replica.SumDBs.TrustDatabase(ctx, key); err == nil {
			n.unusedDatabases.Add(-1)
			n.log.Info("the cluster accepts the checksum database now", "key", key)
			return
		}
	}
}

// forkEvidence writes the evidence of forks to files.
type forkEvidence struct {
	dataDir  string
	log      *slog.Logger
	activity *web.Activity

	mu    sync.Mutex
	files map[string][]string // file paths by database name; guarded by mu
}

// keep writes the evidence of a fork to a file and, the first time, raises an alarm. It is called
// for every fork that is committed to the catalog.
func (e *forkEvidence) keep(f artifact.Fork) {
	path, isNew, err := sumdb.WriteEvidence(e.dataDir, f)
	if err != nil {
		e.log.Error("the evidence of a fork is in the catalog, but not in a file",
			"database", f.Database, "err", err, "evidence", f.String())
		return
	}
	if isNew {
		e.log.Error("a checksum database has signed two histories; the evidence is in a file, for the operator and the users of that database",
			"database", f.Database, "file", path)
		e.activity.Alarm("%s has signed two histories", f.Database)
	}

	e.mu.Lock()
	defer e.mu.Unlock()
	e.files[f.Database] = append(e.files[f.Database], path)
}

func (e *forkEvidence) filesOf(database string) []string {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]string{}, e.files[database]...)
}

// prove returns the checksum database proof for a stored version. The caller must already have
// checked that the client may read it.
func (n *clusterLayer) prove(ctx context.Context, m module.Version) (any, error) {
	if man, err := n.replica.Catalog.Manifest(ctx, m); err == nil && resolve.IsUnlisted(n.modules, man) {
		// Use the same message as for a missing version, so as not to reveal that this one exists.
		return nil, fmt.Errorf("%s is not stored: %w", m, fs.ErrNotExist)
	}
	return sumdb.FullProofOf(ctx, n.replica.Catalog, n.replica.Own, m)
}

// sumChanges adapts the catalog's change log to the interface that [sumdb.Config.Changes] expects.
type sumChanges struct{ replicate.Reader }

func (c sumChanges) Records(ctx context.Context, _ string, from int64) iter.Seq2[artifact.Change, error] {
	return c.Changes(ctx, from)
}

func (c sumChanges) Next(context.Context) (int64, error) {
	seq, _ := c.Root()
	return seq, nil
}
