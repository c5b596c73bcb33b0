package replicate

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/hashicorp/raft"

	"modmirror/replicate/catalog"
)

// Bucket is the part of the catalog and the log that serves a continuous backup. The error of a
// write matches [artifact.ErrUnavailable] without a quorum or below feature level 10.
type Bucket struct {
	catalog  Reader
	proposer *Proposer
}

// Supported returns an error if the cluster's feature level is too low for a bucket.
func (b Bucket) Supported() error { return b.proposer.levels.allowed(catalog.BucketCommand{}) }

// Progress returns the blobs that are confirmed in the bucket at address.
func (b Bucket) Progress(ctx context.Context, address string) (catalog.BucketProgress, error) {
	return b.catalog.BucketProgress(ctx, address)
}

// Commit records which blobs are confirmed in the bucket. It works on the leader only.
func (b Bucket) Commit(ctx context.Context, c catalog.BucketCommand) error {
	return b.proposer.proposeAsLeader(ctx, c)
}

// Lost records that the bucket lacks blobs. seqs are the catalog changes that added them. The blobs
// count as unconfirmed until the leader has uploaded and verified them again. Any node may call it.
func (b Bucket) Lost(ctx context.Context, address string, seqs ...int64) error {
	for some := range slices.Chunk(seqs, catalog.MaxBucketMissing) {
		if err := b.proposer.commit(ctx, catalog.BucketCommand{Address: address, Missing: some}); err != nil {
			return err
		}
	}
	return nil
}

// Entry returns an entry that this node has applied. The error matches [fs.ErrNotExist] if the log
// no longer has it.
func (b Bucket) Entry(index uint64) (catalog.Entry, error) {
	store := b.proposer.core.store
	var l raft.Log
	err := store.GetLog(index, &l)

	// Below a snapshot from the leader, the log may have entries that were never committed.
	if installed, _ := store.GetUint64(keyInstalled); index <= installed || errors.Is(err, raft.ErrLogNotFound) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return catalog.Entry{}, fmt.Errorf("read entry %d of the log: %w", index, err)
	}

	return catalog.Entry{Index: l.Index, Term: l.Term, Type: byte(l.Type), At: l.AppendedAt, Data: l.Data}, nil
}
