package git

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/task"
)

// maxListingSilence separates a slow git service from one that hangs. It is just below git's own
// limit for HTTP, so that a listing that could succeed has the time to do so.
const maxListingSilence = 58 * time.Second

var errListingHangs = fmt.Errorf("the git service does not respond: %w", artifact.ErrUnavailable)

// runListing lists the refs once, and gives up if the host sends nothing for too long. That time
// covers the mirror's own requests and git together.
func (r *remote) runListing(ctx context.Context, out *refsWriter, c call) error {
	var watcher sync.WaitGroup
	defer watcher.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	packets := new(silenceLimit)
	c.trace = &packetTrace{limit: packets}
	watcher.Go(func() { cancel(r.watchListing(ctx, packets)) })

	err := r.listOverHTTPOrWithGit(ctx, out, c)
	switch cause := context.Cause(ctx); {
	case err == nil, cause == nil:
		return err
	case errors.Is(cause, errListingHangs):
		return fmt.Errorf("%s: %w", r.name, cause)
	default:
		return fmt.Errorf("%s: git ls-remote: %w: %w", r.name, cause, artifact.ErrUnavailable)
	}
}

// watchListing returns an error if a listing hangs, or nil when ctx ends. It reports the silence
// early, so that the host's probe has tested other repositories for a retry window by that time.
func (r *remote) watchListing(ctx context.Context, packets *silenceLimit) error {
	const checks, reportAt = 60, 24
	v := r.source.service(r.origin)

	for silent := 1; task.Sleep(ctx, v.maxSilence/checks); silent++ {
		switch {
		case packets.heard.Swap(false):
			silent = 0
			v.notePacket()
		case silent == reportAt:
			r.source.noteListing(r, retry.Mark(errListingHangs))
		case silent == checks:
			return retry.MarkSince(errListingHangs, time.Now().Add(-v.maxSilence))
		}
	}
	return nil
}

func (v *service) notePacket() {
	v.health.Alive()
	v.mu.Lock()
	defer v.mu.Unlock()
	v.hangs = false
}
