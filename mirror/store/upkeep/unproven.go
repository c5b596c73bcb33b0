package upkeep

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
	"modmirror/mirror/store"
	"modmirror/mirror/store/gate"
)

const (
	// The delay between attempts to check unproven/ starts at minUnprovenRetry, and doubles up to
	// maxUnprovenRetry.
	minUnprovenRetry = 10 * time.Second
	maxUnprovenRetry = time.Hour
	unprovenSettle   = 30 * time.Second // how long to wait for the catalog to catch up
)

// Unproven checks the unverified blobs that an older release left in the directory unproven/
// ([store.Store.Unproven]). Blobs to which the catalog refers are verified and stored. The rest are
// deleted.
type Unproven struct{ config SyncerConfig }

// Run repeats Check until the directory unproven/ is empty or ctx is cancelled. It retries after
// errors, because a full or hanging disk may recover.
func (u *Unproven) Run(ctx context.Context) {
	// Do not wait for the catalog to catch up before the first pass. During such a wait, the node
	// would needlessly pull the same blobs from its peers.
	const settled = false
	if u.Check(ctx, settled) {
		return
	}

	wait := minUnprovenRetry
	for !u.Check(ctx, u.Settled(ctx)) {
		if !task.Sleep(ctx, wait) {
			return
		}
		wait = min(2*wait, maxUnprovenRetry)
	}
}

// Settled waits up to unprovenSettle for this node's catalog to apply all committed entries, and
// reports whether it did.
func (u *Unproven) Settled(ctx context.Context) bool {
	if u.config.Settle == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, unprovenSettle)
	defer cancel()
	return u.config.Settle(ctx) == nil
}

// Check processes each file in the directory unproven/ once, and reports whether no files are left.
// It deletes unreferenced blobs only if settled is true, meaning that the catalog is up to date.
// This matters because a new node that reuses an old node's directory starts with an empty catalog.
func (u *Unproven) Check(ctx context.Context, settled bool) (done bool) {
	done, err := u.pass(ctx, settled)
	if err != nil && ctx.Err() == nil {
		u.config.Log.Warn("the blobs in unproven/ cannot all be checked for now", "err", err)
	}
	return done && err == nil
}

// pass processes each file in the directory unproven/ once. It returns the first error, other than
// a blob failing verification. It stops early after an error that would affect all blobs.
func (u *Unproven) pass(ctx context.Context, settled bool) (done bool, err error) {
	files, err := u.config.Store.Unproven()
	if len(files) == 0 {
		return true, err
	}

	// Find the version to which each blob belongs. The entry of an unreferenced blob stays zero.
	references := map[artifact.Digest]artifact.Want{}
	for _, f := range files {
		for ref := range f.Blobs {
			references[ref.Digest] = artifact.Want{}
		}
	}
	for c, err := range u.config.Catalog.Changes(ctx, 0) {
		if err != nil {
			return false, fmt.Errorf("read the catalog: %w", err)
		}
		for k, ref := range blobsOf(c.Manifest) {
			if _, ok := references[ref.Digest]; ok {
				references[ref.Digest] = artifact.Want{Module: c.Manifest.Module, Kind: k, Ref: ref}
			}
		}
	}

	done = true
	for _, f := range files {
		deletable, fileErr := u.admit(ctx, f, references, settled)
		if deletable && fileErr == nil {
			fileErr = f.Remove()
		}

		affectsAll := ctx.Err() != nil || u.config.Store.Err() != nil || errors.Is(fileErr, artifact.ErrNoSpace)
		if fileErr != nil && affectsAll {
			return false, fileErr
		}
		done = done && deletable
		err = cmp.Or(err, fileErr)
	}
	return done, err
}

// admit verifies and stores those blobs in the file to which the catalog refers. It reports whether
// the file can now be deleted.
func (u *Unproven) admit(ctx context.Context, f store.UnprovenFile, references map[artifact.Digest]artifact.Want,
	settled bool) (deletable bool, err error) {
	deletable = true
	for ref := range f.Blobs {
		w := references[ref.Digest]
		if w.Ref != ref {
			// The blob is unreferenced, but that is certain only if the catalog is up to date.
			deletable = deletable && settled
			continue
		}
		if u.config.Store.DurableIntact(ctx, ref) == nil { // stored by an earlier pass or by the puller
			continue
		}

		man, err := u.config.Manifest(ctx, w.Module)
		if err == nil {
			err = f.Read(ctx, ref, func(body io.Reader) error {
				return u.config.Gate.Admit(ctx, man, w.Kind, ref, gate.Delivery{Body: body, Source: "unproven/"})
			})
		}
		if err != nil && !artifact.IsBadData(err) && !errors.Is(err, artifact.ErrDamaged) {
			return false, err
		}
	}
	return deletable, nil
}
