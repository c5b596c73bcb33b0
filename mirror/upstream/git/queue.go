package git

import (
	"context"
	"fmt"
	"slices"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
)

// work is a kind of local work whose memory grows with the repository. It takes a slot of its clone,
// and then one of the node. A clone has fewer slots than the node, so a monorepo's queue forms at its
// own slots, and other repositories pass it. Within a queue, client addresses take turns.
type work int

const (
	// scanning is a git process that loads all paths of a commit, or whole files. That takes
	// about 30 MiB for 100,000 paths.
	scanning work = iota
	// zipping is the making of a zip, which includes one scan. The rest takes a few MiB.
	zipping
	// walking is a git process that reads a history. It must not queue behind zips, because the guard
	// waits only briefly for a commit.
	walking
	// checking is git fsck after a failed fetch. An outage of one host starts many, which must not
	// delay the reads of histories.
	checking
)

// workSlots has the slots for each kind of work.
type workSlots [4]*fairshare.Pool

const (
	maxScans, maxScansOfClone = 3, 2
	maxZips, maxZipsOfClone   = 12, 6
	maxChecks                 = 2
)

func newWorkSlots(scans, zips int) workSlots {
	return workSlots{
		scanning: fairshare.NewStrict(scans),
		zipping:  fairshare.NewStrict(zips),
		walking:  fairshare.NewStrict(scans),
		checking: fairshare.NewStrict(maxChecks),
	}
}

// beginWork waits for the slots for w. The caller must not hold r.cloneLock, and must not contact the
// git host until it has called end.
func (r *repo) beginWork(ctx context.Context, w work) (end func(), err error) {
	leaveClone, err := r.awaitSlot(ctx, r.slots[w])
	if err != nil {
		return nil, err
	}
	leaveNode, err := r.awaitSlot(ctx, r.clones.slots[w])
	if err != nil {
		leaveClone()
		return nil, err
	}
	return func() { leaveNode(); leaveClone() }, nil
}

// hasWork reports whether work on the clone is running or queued.
func (d *cloneDir) hasWork() bool {
	return slices.ContainsFunc(d.slots[:], func(p *fairshare.Pool) bool { return p.Held() > 0 })
}

func (r *repo) awaitSlot(ctx context.Context, slots *fairshare.Pool) (leave func(), err error) {
	if leave, ok := slots.Try(ctx); ok {
		return leave, nil
	}

	// The queue must not fill the fetch slots, which all modules share. The request does not take its
	// slot again, because this queue paces it from here on.
	fairshare.Held(ctx).Leave()

	// The wait counts as progress. Otherwise a peer would give up on this node, and clone the
	// repository too. The wait ends, because the work ahead has budgets of its own.
	defer reportWait(ctx, func() int64 {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.size
	})()

	leave, err = slots.Take(ctx)
	if err != nil {
		return nil, answeredError{fmt.Errorf("%s: this node is busy with other versions from git; try again: %w: %w",
			r.name, err, artifact.ErrUnavailable)}
	}
	return leave, nil
}
