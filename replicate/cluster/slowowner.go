package cluster

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

// One zone's slow uplink must fail no build in another. So if an owner in another zone is still
// downloading a zip after slowOwnerWait, this zone fetches it too. No speeds are compared: the first
// commit ends the wait, and a pull continues the other download with the bytes that it has.
//
// Zones that share one slow uplink slow each other down. A node cannot know that they do, so the
// operator gives them one --zone.
const slowOwnerWait = 45 * time.Second

// backUpOwner has this zone fetch a zip if its owner takes too long. ctx is that of the request to
// the owner, and backUpOwner returns when it is done, if not earlier.
func (a *Asker) backUpOwner(ctx context.Context, owner peer.Member, q ownerCall[artifact.Manifest]) {
	if owner.Zone == a.owners.members.Zone || a.owners.isFromGit(q.key) {
		return
	}

	for start := time.Now(); task.Sleep(ctx, slowOwnerWait); {
		if !isHeldUp(stall.Latest(ctx), time.Since(start)) {
			continue
		}
		if err := a.fetchInZone(ctx, owner, q); retry.Of(err) == nil {
			return
		}
	}
}

// isHeldUp reports whether an owner still waits for a module proxy, or for its link to all voters.
func isHeldUp(p stall.Progress, waited time.Duration) bool {
	switch p.Stage {
	case stall.Cloning:
		return false
	case stall.Copying:
		return stall.IsSlow(p.Bytes, waited)
	case stall.Downloading:
		return p.IsDownloading()
	}
	return true // the download is queued behind others
}

// fetchInZone has one node of this zone fetch a zip, if any of them can.
func (a *Asker) fetchInZone(ctx context.Context, owner peer.Member, q ownerCall[artifact.Manifest]) error {
	ranking, mirror := a.owners.inZone(q.key), a.mirror.Load()
	if len(ranking.Ahead) == 0 && !ranking.Eligible || mirror == nil {
		return nil
	}
	a.log.Info("a node in another zone is still downloading a zip; this zone fetches it too "+
		"(if zones share one slow uplink, give their nodes the same --zone)", "node", owner.Name, "key", q.key)

	r, err := askEach(ctx, a, q, ranking.Ahead)
	if r.final {
		return r.err
	}
	if ranking.Eligible {
		mv := module.Version{Path: q.body.Module, Version: q.body.Version}
		_, err = (*mirror).FetchForPeer(ctx, mv, artifact.Zip)
	}
	return err
}
