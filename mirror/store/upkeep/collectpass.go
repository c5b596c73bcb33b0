package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
)

// pass holds the state of one garbage collection.
//
// A pass reads the catalog into a [refFilter], and then lists the store one shard (directory) at a
// time. It moves blobs that have been unreferenced for 24 hours to the trash, and deletes expired
// blobs from the trash. Before it acts, a pass "settles" the catalog: it waits until this node has
// applied every commit that could refer to the listed blobs. The package documentation explains why
// that is safe.
type pass struct {
	collector  *Collector
	referenced *refFilter
	result     Garbage

	unreferenced []artifact.Digest // the unreferenced blobs found so far
	trash        []artifact.Digest // the blobs found in the trash, or moved there
}

func (p *pass) run(ctx context.Context) error {
	if err := p.collector.config.Store.Err(); err != nil {
		return fmt.Errorf("%w: %w", ErrNoPass, err)
	}
	// If the catalog cannot be brought up to date, fail now rather than after reading all of it.
	if err := p.settle(ctx); err != nil {
		return err
	}

	var err error
	if p.referenced, err = readRefFilter(ctx, p.collector.config.Names, p.pause); err != nil {
		return fmt.Errorf("%w: read the catalog: %w", ErrNoPass, artifact.NotAbsent(err))
	}

	var firstErr error
	for shard := range store.Shards {
		start := time.Now()
		err := p.collectShard(ctx, byte(shard))
		isFatal := errors.Is(err, ErrNoPass) || ctx.Err() != nil || p.collector.config.Store.Err() != nil
		if err != nil && isFatal {
			return err
		}
		// Continue after other errors. If the disk is full, emptying the trash of later shards may
		// help.
		firstErr = cmp.Or(firstErr, err)

		// Let other work use the disk. Pause no longer than the shard took, so that "modmirror gc"
		// finishes quickly on a small store.
		if !task.Sleep(ctx, min(time.Since(start), p.collector.pause)) {
			return context.Cause(ctx)
		}
	}

	if p.result.DryRun {
		return firstErr
	}
	return cmp.Or(firstErr, p.collector.leftovers.observe(p.unreferenced, p.trash))
}

// pause sleeps briefly, so that other work can use the disk.
func (p *pass) pause(ctx context.Context) error {
	task.Sleep(ctx, p.collector.pause)
	return context.Cause(ctx)
}

// settle waits up to settleTimeout for this node's catalog to be up to date.
func (p *pass) settle(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	if err := p.collector.config.Names.Settle(ctx); err != nil {
		return fmt.Errorf("%w: %w", ErrNoPass, artifact.NotAbsent(err))
	}
	return nil
}

// collectShard collects the garbage in one blob directory, and deletes expired blobs from the
// corresponding trash directory.
func (p *pass) collectShard(ctx context.Context, shard byte) error {
	all, err := p.collector.config.Store.ShardDigests(shard)
	if err != nil {
		return err
	}
	trash, err := p.collector.config.Store.Trash.Digests(shard)
	if err != nil {
		return err
	}
	p.result.Blobs += int64(len(all))

	unreferenced := p.filterUnreferenced(all)
	// Bring the catalog up to date after listing the shard, not before, so that it is certain to
	// contain the commits for the listed blobs.
	if len(unreferenced)+len(trash) > 0 {
		if err := p.settle(ctx); err != nil {
			return err
		}
		if err := p.referenced.catchUp(ctx); err != nil {
			return fmt.Errorf("%w: read the catalog: %w", ErrNoPass, artifact.NotAbsent(err))
		}
		unreferenced = p.filterUnreferenced(unreferenced)
	}
	p.unreferenced = append(p.unreferenced, unreferenced...)
	p.trash = append(p.trash, trash...)

	// Empty the trash first, because that frees disk space.
	for _, d := range trash {
		if err := p.deleteFromTrash(ctx, d); err != nil {
			return err
		}
	}
	for _, d := range unreferenced {
		if err := p.collectBlob(ctx, d); err != nil {
			return err
		}
	}
	return nil
}

// filterUnreferenced returns the digests that neither a manifest nor a pending publication
// references.
func (p *pass) filterUnreferenced(all []artifact.Digest) (out []artifact.Digest) {
	for _, d := range all {
		if !p.referenced.has(d) && !p.collector.config.IsPending(d) {
			out = append(out, d)
		}
	}
	return out
}

// stillUnreferenced adds the latest catalog changes to p.referenced, and reports whether a blob is
// still unreferenced. The store calls it while it has exclusive access to the blob.
func (p *pass) stillUnreferenced(ctx context.Context, d artifact.Digest) bool {
	return p.referenced.catchUp(ctx) == nil && !p.referenced.has(d) && !p.collector.config.IsPending(d)
}

// collectBlob moves a blob to the trash if it has been unreferenced for long enough. The blob of a
// removed version is erased immediately instead.
func (p *pass) collectBlob(ctx context.Context, d artifact.Digest) error {
	size := p.collector.config.Store.BlobSize(d)
	if !p.result.DryRun && p.isRemoved(ctx, d) {
		gone, err := p.eraseRemoved(ctx, d)
		if gone {
			p.result.Removed.add(size)
		}
		return err
	}

	due := func() bool {
		age, _ := p.collector.leftovers.age(d)
		return age >= Leftover
	}
	if !due() {
		p.result.Leftovers.add(size)
		age, _ := p.collector.leftovers.age(d)
		p.result.Oldest = max(p.result.Oldest, int64(age/time.Second))
		return nil
	}

	if p.result.DryRun {
		p.result.Collected.add(size)
		return nil
	}

	moved, err := p.collector.config.Store.Trash.Add(d, func() bool { return due() && p.stillUnreferenced(ctx, d) })
	if err != nil || !moved {
		return err
	}
	p.trash = append(p.trash, d)
	p.result.Collected.add(size)
	p.result.Trash.add(size)
	// Moving the blob took two fsyncs, so let other work use the disk.
	return p.pause(ctx)
}

// deleteFromTrash deletes a blob from the trash once TrashKeep has passed, or earlier if disk space
// is low. If a manifest now refers to the blob and the store has no other copy, it restores the
// blob instead.
func (p *pass) deleteFromTrash(ctx context.Context, d artifact.Digest) error {
	s := p.collector.config.Store
	size := s.Trash.Size(d)
	isNeeded := p.referenced.has(d) && s.BlobSize(d) == 0
	// Durable moves the blob back from the trash.
	if isNeeded && !p.result.DryRun && s.Durable(artifact.Ref{Digest: d, Size: size}) == nil {
		return nil
	}

	_, age := p.collector.leftovers.age(d)
	due := age >= p.collector.config.TrashKeep
	early := !due && p.collector.config.DiskLow()
	if !due && !early {
		p.result.Trash.add(size)
		return nil
	}

	if p.result.DryRun {
		p.result.Removed.add(size)
		return nil
	}

	removed, err := s.Trash.Drop(d, func() bool { return p.stillUnreferenced(ctx, d) || s.BlobSize(d) > 0 })
	if err != nil || !removed {
		p.result.Trash.add(size)
		return err
	}
	p.result.Removed.add(size)
	p.result.Early = p.result.Early || early
	return p.pause(ctx)
}
