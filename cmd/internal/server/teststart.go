package server

import (
	"context"
	"errors"
	"log/slog"
	"os"

	"modmirror/cmd/internal/config"
)

// TestStart opens and closes a temporary node with the settings c, and returns the error that would
// stop [Serve], such as a missing credential. The node has an empty directory, no peers, no bucket
// and no background work, so it neither needs nor disturbs a running mirror and its sources.
func TestStart(ctx context.Context, c config.Node) (err error) {
	if c.DataDir, err = os.MkdirTemp("", "modmirror-check-"); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(c.DataDir)) }()

	log := slog.New(slog.DiscardHandler)
	if _, err := openStores(newNode(c, log)); err != nil {
		return err
	}

	n := newNode(isolated(c), log)
	defer func() { err = errors.Join(err, n.Close()) }()
	if _, err := openCertificate(n); err != nil {
		return err
	}
	if err := n.openParts(ctx); err != nil {
		return err
	}
	return n.openRoutes()
}

// isolated returns the settings c for a node without peers, bucket and advisory feed.
func isolated(c config.Node) config.Node {
	if c.Bucket.URL != "" {
		c.Bucket = config.Bucket{}
	}

	c.Ledger.VulnDB = ""
	c.Cluster.Join, c.Cluster.Expect, c.Cluster.Role = nil, 0, "voter"
	c.Cluster.PeerListen, c.Cluster.Advertise = "localhost:0", ""
	return c
}
