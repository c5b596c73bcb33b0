package gate

import (
	"context"
	"errors"
	"fmt"
	"os"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// peerTransfer is a running transfer of a blob to peers. It uses its own file handle, because the
// handle of the temporary file (a [store.Draft]) is closed when the blob is stored.
type peerTransfer struct {
	spreading artifact.Spreading
	body      *os.File
}

// spread starts copying the download to peers while this node verifies and stores it. It skips
// blobs that are already committed, because a majority of nodes has them. It also skips small
// artifacts, which are replicated through the Raft log.
func (in *intake) spread(ctx context.Context, d *store.Draft) error {
	// A download from a previous source may still be on its way to the peers, so cancel that first.
	in.endSpread()
	isBlob := in.kind == artifact.Zip || in.kind == artifact.Mod && d.Size() > artifact.MaxInline
	isNewBlob := isBlob && in.want.IsZero()
	if in.gate.config.Spreader == nil || !isNewBlob || in.noSpread {
		return nil
	}

	f, err := os.Open(d.Name())
	if err != nil {
		return fmt.Errorf("read a draft back: %v: %w", err, artifact.ErrUnavailable)
	}
	spreading := in.gate.config.Spreader.Spread(ctx, in.man, in.kind, d.Ref(), f)
	in.transfer = &peerTransfer{spreading: spreading, body: f}
	return nil
}

// spreadStored starts copying the stored blob to peers. It fails if the blob cannot be opened.
func (in *intake) spreadStored(ctx context.Context) error {
	f, err := in.gate.config.Store.OpenContext(ctx, in.ref)
	if err != nil {
		return err
	}
	if in.gate.config.Spreader == nil {
		_ = f.Close() // closing a read-only file cannot lose data
		return nil
	}

	spreading := in.gate.config.Spreader.Spread(ctx, in.man, in.kind, in.ref, f)
	in.transfer = &peerTransfer{spreading: spreading, body: f}
	return nil
}

// endSpread cancels the transfer to peers, if one is in progress.
func (in *intake) endSpread() {
	if c := in.transfer; c != nil {
		in.transfer = nil
		c.spreading.Cancel()
		_ = c.body.Close() // closing a read-only file cannot lose data
	}
}

// awaitAcks waits until enough peers have acknowledged their copy of the blob. An error matches
// artifact.ErrNoQuorum, unless the peers rejected the blob or ctx was canceled. After an error, the
// blob stays in the store for the next attempt.
func (in *intake) awaitAcks(ctx context.Context) ([]artifact.Ack, error) {
	pending := in.transfer
	if pending == nil {
		return nil, nil
	}
	in.transfer = nil
	defer pending.body.Close()

	budget := TransferTime(in.ref.Size)
	waitCtx, cancel := context.WithTimeoutCause(ctx, budget, &task.BudgetError{Budget: budget})
	defer cancel()
	acks, err := pending.spreading.Wait(waitCtx)
	switch {
	case err == nil || errors.Is(err, artifact.ErrStale):
		// ErrStale means that a different copy was published first. That is not a failure, because
		// Publish will return the manifest of that copy.
		return acks, nil
	case ctx.Err() != nil:
		return nil, context.Cause(ctx)
	case artifact.IsBadData(err):
		return nil, fmt.Errorf("copy to other nodes: %w", err)
	}
	return nil, fmt.Errorf("too few other nodes have a copy: %v: %w", err, artifact.ErrNoQuorum)
}

// publishedByPeer returns the manifest if another node has published the same artifact meanwhile.
func (in *intake) publishedByPeer(ctx context.Context) (artifact.Manifest, bool) {
	current, err := in.gate.config.Catalog.Manifest(ctx, in.man.Module)
	same := current.ZipSum == in.man.ZipSum && current.ModSum == in.man.ModSum
	return current, err == nil && same && !current.Ref(in.kind).IsZero()
}
