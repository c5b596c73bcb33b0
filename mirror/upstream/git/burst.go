package git

import (
	"context"
	"slices"
	"sync"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/task"
)

// burst recognizes a build that needs many new tags of one repository, so that these can share a
// listing of the refs. Any other new tag needs its own listing, because its author may have
// corrected it a moment ago.
//
// A request does not name its go command, so the burst goes by the pattern of the requests. A go
// command requests its versions in parallel, or one module right after the other.
type burst struct {
	mu       sync.Mutex   // guards the fields below
	tags     []burstEntry // the most recent requests
	since    time.Time    // the build accepts no listing that began before this time
	parallel bool         // whether any requests have overlapped

	active       int       // the number of requests in progress
	lastEnd      time.Time // when a request last ended
	longestPause time.Duration
}

type burstEntry struct {
	version module.Version
	commit  string
}

const (
	// minBuild is the number of tags that make a build, if they are requested in parallel or belong
	// to one release commit. Otherwise it takes twice as many.
	minBuild = 3
	// maxBurstTags limits the memory of a burst.
	maxBurstTags = 64
	// maxPause ends a burst. It leaves time to replicate a version, and to send it to an edge.
	maxPause = 2 * time.Second
	// pauseJitter is how much a busy machine may add to the pauses of a build.
	pauseJitter = 100 * time.Millisecond
)

// join adds the request for a new tag. The caller must call leave.
func (b *burst) join(mv module.Version, commit string, arrived time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()

	pause := arrived.Sub(b.lastEnd)
	repeatsModule := b.has(func(e burstEntry) bool { return e.version.Path == mv.Path })
	switch {
	case len(b.tags) > 0 && (b.active > 0 || pause < 0):
		b.parallel = true
	case len(b.tags) == 0 || pause > maxPause || repeatsModule && !b.parallel:
		b.tags, b.since, b.parallel, b.longestPause = nil, arrived, false, 0
	default:
		// After a pause that is unusual for this build, another command may have begun.
		if pause > 2*b.longestPause+pauseJitter {
			b.since = arrived
		}
		b.longestPause = max(b.longestPause, pause)
	}

	// A version that is still new has failed, which is a reason to correct its tag.
	if b.has(func(e burstEntry) bool { return e.version == mv }) {
		b.since = arrived
	}
	b.tags = append(b.tags[max(len(b.tags)-maxBurstTags, 0):], burstEntry{mv, commit})
	b.active++
}

// awaitBuild returns the time after which the refs for a joined request must have been listed. The
// second request of a parallel wave briefly waits for the third, which spares it a listing.
func (b *burst) awaitBuild(ctx context.Context, arrived time.Time) time.Time {
	b.mu.Lock()
	mayBecomeBuild := b.parallel && !b.isBuild()
	b.mu.Unlock()
	if mayBecomeBuild {
		task.Sleep(ctx, pauseJitter)
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if b.isBuild() && b.since.Before(arrived) {
		return b.since
	}
	return arrived
}

func (b *burst) has(match func(burstEntry) bool) bool { return slices.ContainsFunc(b.tags, match) }

func (b *burst) isBuild() bool {
	isOneRelease := !b.has(func(e burstEntry) bool { return e.commit != b.tags[0].commit })
	if b.parallel || isOneRelease {
		return len(b.tags) >= minBuild
	}
	return len(b.tags) >= 2*minBuild
}

// resume marks further work for a request that has left, so that this time is not taken for a
// pause. The caller must call leave.
func (b *burst) resume() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active++
}

func (b *burst) leave() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.active--
	b.lastEnd = time.Now()
}
