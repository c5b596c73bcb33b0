package gate

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync/atomic"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// peerTransfer is a running transfer of a blob to peers. It uses its own file handle, because the
// handle of the temporary file (a [store.Draft]) is closed when the blob is stored.
type peerTransfer struct {
	spreading artifact.Spreading
	body      *os.File
	ctx       context.Context // has the transfer's progress
	cancel    context.CancelCauseFunc
	detach    func() bool    // lets the transfer outlive its fetch
	adopted   atomic.Bool    // set by the [Gate.Publish] that continues a detached transfer
	overlap   *trace.Overlap // with this node's check and storage of the blob

	done chan struct{} // nil before the first wait; closed when acks and err are final
	acks []artifact.Ack
	err  error
}

func (in *intake) beginTransfer(ctx context.Context, ref artifact.Ref, body *os.File) {
	copyCtx, copySteps := trace.Branch(ctx)
	trace.Begin(copyCtx, trace.Copy) // the only step of this branch
	t := &peerTransfer{body: body, overlap: trace.BeginOverlap(ctx, copySteps)}

	ctx, _ = trace.Branch(ctx) // awaitAcks records the wait for the transfer
	t.ctx, t.cancel = context.WithCancelCause(stall.Track(stall.HideBudgets(context.WithoutCancel(ctx))))
	t.detach = context.AfterFunc(ctx, func() { t.cancel(nil) })
	t.spreading = in.gate.config.Spreader.Spread(t.ctx, in.man, in.kind, ref, body)
	in.transfer = t
}

// finished returns a channel that is closed when the transfer has ended.
func (t *peerTransfer) finished() <-chan struct{} {
	if t.done == nil {
		t.done = make(chan struct{})
		go func() {
			defer close(t.done)
			defer t.body.Close()
			defer task.Recover(&t.err)
			t.acks, t.err = t.spreading.Wait(t.ctx)
		}()
	}
	return t.done
}

func (t *peerTransfer) stop() {
	t.detach()
	t.cancel(nil)
	if t.done != nil {
		<-t.done
		return
	}
	t.spreading.Cancel()
	_ = t.body.Close() // closing a read-only file cannot lose data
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
	in.beginTransfer(ctx, d.Ref(), f)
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

	in.beginTransfer(ctx, in.ref, f)
	return nil
}

// endSpread cancels the transfer to peers, if one is in progress.
func (in *intake) endSpread() {
	if in.transfer != nil {
		in.transfer.stop()
		in.transfer = nil
	}
}

// notableWait is the wait for acks from which the copy counts as slower than this node's own work.
// Collecting the acks of a finished copy also takes a moment.
const notableWait = 500 * time.Millisecond

// awaitAcks waits until enough peers have acknowledged their copy of the blob. An error matches
// artifact.ErrNoQuorum, unless the peers rejected the blob or ctx was canceled. After an error, the
// blob stays in the store for the next attempt.
func (in *intake) awaitAcks(ctx context.Context) ([]artifact.Ack, error) {
	if in.transfer == nil {
		return nil, nil
	}

	defer trace.Begin(ctx, trace.Copy).End()
	began := time.Now()
	acks, err := in.awaitTransfer(ctx)
	in.transfer.overlap.End(time.Since(began) >= notableWait)
	if !errors.Is(err, errStillCopying) {
		in.endSpread()
	}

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

var errStillCopying = errors.New("the copy is slow, and continues")

// awaitTransfer waits for the transfer to peers for as long as it makes progress. The time after its
// last byte depends on the size, because a peer checks the blob before it acknowledges it.
func (in *intake) awaitTransfer(ctx context.Context) ([]artifact.Ack, error) {
	t, usual := in.transfer, stall.UsualTime(in.ref.Size)
	ctx, cancel := stall.WithBudget(ctx, usual)
	defer cancel()
	defer stall.Follow(ctx, t.ctx)()

	for slow := time.After(usual); ; {
		select {
		case <-t.finished():
			return t.acks, t.err
		case <-ctx.Done():
			t.cancel(context.Cause(ctx)) // the spreader counts a timeout as a failure
			return nil, context.Cause(ctx)
		case <-slow:
			if in.mayDeferCommit && !stall.Latest(t.ctx).At.IsZero() {
				return nil, errStillCopying
			}
		}
	}
}

// publishedByPeer returns the manifest if another node has published the same artifact meanwhile.
func (in *intake) publishedByPeer(ctx context.Context) (artifact.Manifest, bool) {
	current, err := in.gate.config.Catalog.Manifest(ctx, in.man.Module)
	same := current.ZipSum == in.man.ZipSum && current.ModSum == in.man.ModSum
	return current, err == nil && same && !current.Ref(in.kind).IsZero()
}
