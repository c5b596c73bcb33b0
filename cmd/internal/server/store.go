package server

import (
	"cmp"
	"context"
	"io"
	"math"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/disk"
	"modmirror/mirror/store"
	"modmirror/replicate/cluster"
	"modmirror/sumdb"
)

// storageParts holds the blobs on this disk and on the other nodes, and the public checksum databases
// that verify them.
type storageParts struct {
	store *store.Store
	peers cluster.Peers

	databases []*sumdb.DB
	tiles     []*sumdb.TileStore
	sumDBs    *sumdb.Set
	// unusedDatabases counts the databases in --sumdb whose keys the cluster has not accepted yet.
	unusedDatabases atomic.Int32
}

func (n *Node) openStorage(ctx context.Context) (err error) {
	n.later.storage = &n.storage
	n.retry = newRetryLoop(n)

	if n.storage.store, err = openStore(n); err != nil {
		return err
	}
	n.parts.onRun(func(ctx context.Context) { probeDisk(ctx, n.storage.store, n.replica) })

	n.storage.peers = n.cluster.NewPeers(n.storage.store)
	if n.sources.buckets.Current != nil {
		n.storage.peers.FromBucket = func(ctx context.Context, ref artifact.Ref) (io.ReadSeekCloser, error) {
			return n.later.modules.Blobs.OpenInBucket(ctx, ref, nil)
		}
	}

	for _, spec := range n.sources.specs {
		if err := n.openDatabase(ctx, spec); err != nil {
			return err
		}
	}
	if n.storage.sumDBs, err = sumdb.NewSet(n.storage.databases...); err != nil {
		return err
	}
	n.storage.peers.Proofs = n.storage.sumDBs

	return nil
}

func openStore(n *Node) (*store.Store, error) {
	d := n.env.disk
	if d == nil {
		d = disk.New
	}

	s, err := store.OpenOn(n.config.DataDir, d)
	if err != nil {
		return nil, dataDirError(n.config.DataDir, err)
	}
	n.parts.add(part{close: s.Close})

	n.disk.Refused = s.Full
	n.disk.Metrics().MustRegister(n.metrics)
	s.Share(n.health)
	return s, nil
}

// checkDisk returns an error if a file of need bytes should not be written outside the blob store.
func (n *Node) checkDisk(need int64) error {
	return cmp.Or(n.health.Err(), n.health.Hanging(), n.disk.Err(need))
}

func (n *Node) checkWritable() error {
	return cmp.Or(n.health.Err(), n.health.Hanging(), n.later.storage.store.Err(), n.disk.Err(0))
}

// slowestWrite checks how long the blob store and each tile store have recently spent in slow disk
// operations. It returns the largest of these durations, or 0 if no operation was slow.
func (n *Node) slowestWrite() time.Duration {
	took := n.later.storage.store.Slow()
	for _, tiles := range n.later.storage.tiles {
		took = max(took, tiles.Slow())
	}
	return took
}

// provenSeq returns the catalog sequence number up to which this node has fetched the tiles that
// prove each record, for all checksum databases.
func (n *Node) provenSeq(ctx context.Context) int64 {
	least := int64(math.MaxInt64)
	for _, db := range n.later.storage.databases {
		st, err := db.Status(ctx)
		if err != nil {
			return 0
		}
		least = min(least, st.Follow.Next)
	}
	return least
}

// heldSeq returns the catalog sequence number up to which this node stores all blobs and tiles.
func (n *Node) heldSeq() int64 {
	return min(n.later.modules.Syncer.Progress().Watermark, n.provenSeq(context.Background()))
}
