package cluster

import (
	"context"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
	"modmirror/replicate/peer"
)

// One zone's slow uplink must fail no build in another, so this zone may fetch a zip that its owner in
// another zone is still downloading. The first commit ends the wait, and a pull continues the other
// download with the bytes that it has.
//
// But zones can be racks that share one uplink, where a second download only slows the first. So it
// begins only if the owner would miss the client's deadline, and as late as possible.
const (
	// slowOwnerWait is how long an owner is left alone in any case.
	slowOwnerWait = 45 * time.Second
	// backUpSpeed is how many times faster than the owner this zone must be to meet the deadline.
	backUpSpeed = 3
	// checksPerWait is how often the owner's progress is checked during a short --client-wait.
	checksPerWait = 20
)

// backUpOwner has this zone fetch a zip if its owner takes too long. ctx is that of the request to
// the owner, and backUpOwner returns when it is done, if not earlier.
func (a *Asker) backUpOwner(ctx context.Context, owner peer.Member, q ownerCall[artifact.Manifest]) {
	mirror := a.mirror.Load()
	if owner.Zone == a.owners.members.Zone || a.owners.isFromGit(q.key) || mirror == nil {
		return
	}

	interval := min(max(a.clientWait/checksPerWait, stall.ReportEvery), slowOwnerWait/3)
	w := ownerWatch{began: time.Now(), deadline: q.deadline, interval: interval, speedup: 1}
	for triedAt := w.began; task.Sleep(ctx, interval); {
		p := stall.Latest(ctx)
		if time.Since(triedAt) >= slowOwnerWait && w.isHeldUp(p) {
			if err := a.fetchInZone(ctx, *mirror, owner, q); retry.Of(err) == nil {
				return
			}
			triedAt = time.Now()
		}
		w.received, w.speedup = p.Bytes, speedupOf(p, (*mirror).Downloads())
	}
}

// ownerWatch follows the progress of a zip at its owner.
type ownerWatch struct {
	began, deadline time.Time
	interval        time.Duration // between two checks

	// These are from the previous check.
	received int64
	speedup  float64
}

// isHeldUp reports whether an owner waits too long for a module proxy, or for its link to all voters.
func (w *ownerWatch) isHeldUp(p stall.Progress) bool {
	switch p.Stage {
	case stall.Cloning:
		return false
	case stall.Copying:
		return stall.IsSlow(p.Bytes, time.Since(w.began))
	case stall.Downloading:
		return p.IsDownloading() && w.isBackUpDue(p)
	}
	return true // the download is queued behind others, or the owner runs an older release
}

// isBackUpDue reports whether a download would miss the deadline, and this zone can wait no longer.
func (w *ownerWatch) isBackUpDue(p stall.Progress) bool {
	waited, left := time.Since(w.began).Seconds(), time.Until(w.deadline).Seconds()
	if left <= w.interval.Seconds() {
		return true // the commit and the pull need time too
	}

	needed := left // a zip of unknown size may miss the deadline
	if p.Size > 0 {
		rate := max(float64(p.Bytes)/waited, float64(p.Bytes-w.received)/w.interval.Seconds())
		needed = float64(p.Size-p.Bytes) / (rate * w.speedup)
	}
	return needed >= left && left <= (waited+needed)/backUpSpeed
}

// speedupOf returns by which factor the rate of a download will rise, on average, if it shares a link
// equally with all downloads, and inherits the shares of those that end before it.
func speedupOf(p stall.Progress, all []flight.Download) float64 {
	rest := p.Size - p.Bytes
	var shares, carried int64 // carried is what the link carries until p ends
	for _, d := range all {
		if d.Size > 0 {
			shares++
			carried += min(d.Size-d.Bytes, rest)
		}
	}

	if carried <= 0 {
		return 1
	}
	return float64(rest*shares) / float64(carried)
}

// fetchInZone has one node of this zone fetch a zip, if any of them can.
func (a *Asker) fetchInZone(ctx context.Context, mirror Mirror, owner peer.Member, q ownerCall[artifact.Manifest]) error {
	ranking := a.owners.inZone(q.key)
	if len(ranking.Ahead) == 0 && !ranking.Eligible {
		return nil
	}
	a.log.Info("a node in another zone is still downloading a zip; this zone fetches it too",
		"node", owner.Name, "key", q.key)

	r, err := askEach(ctx, a, q, ranking.Ahead)
	if r.final {
		return r.err
	}
	if ranking.Eligible {
		mv := module.Version{Path: q.body.Module, Version: q.body.Version}
		_, err = mirror.FetchForPeer(ctx, mv, artifact.Zip)
	}
	return err
}
