package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/replicate"
)

const (
	listingWorkers = 16               // concurrent commits in the background
	listingTimeout = 30 * time.Second // timeout of each

	// listingWait is how long a client waits for a commit. If a partition could hold it for longer,
	// the source would seem to stall, and the client would get the older list.
	listingWait = 2 * time.Second
)

// Listings commits version lists and @latest. The catalog keeps them for outages, and a client gets
// the upstream's response even if the commit fails. So if the zones are distant, a module's first
// list is committed in the background. A client does wait for a change of a list, because the node
// could otherwise go back to the catalog's older one.
type Listings struct {
	members   *Members
	publisher replicate.Publisher
	log       *slog.Logger
	// background is unbuffered. If no worker is free, the caller commits the listing itself.
	background chan artifact.Listing
}

func (ls *Listings) publish(ctx context.Context, l artifact.Listing) error {
	if ls.members.Distant() && ls.isFirst(ctx, l) {
		select {
		case ls.background <- l:
			return nil
		default:
		}
	}

	done := make(chan error, 1)
	go func() { // ends at the latest when the replica closes
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), listingTimeout)
		defer cancel()
		done <- ls.publisher.PublishListing(ctx, l)
	}()

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(listingWait):
		return fmt.Errorf("the commit is still running after %v: %w", listingWait, artifact.ErrUnavailable)
	}
}

// isFirst reports whether l has a list or an @latest, and replaces nothing in the catalog.
func (ls *Listings) isFirst(ctx context.Context, l artifact.Listing) bool {
	known, err := ls.publisher.Listing(ctx, l.Path)
	if err != nil && !artifact.IsAbsent(err) {
		return false
	}

	if l.LatestAt.IsZero() {
		return known.Listed.IsZero()
	}
	return l.Listed.IsZero() && l.Latest != nil && known.LatestAt.IsZero()
}

// run commits listings in the background until ctx is done.
func (ls *Listings) run(ctx context.Context) {
	var workers sync.WaitGroup
	for range listingWorkers {
		workers.Go(func() {
			for {
				select {
				case l := <-ls.background:
					ls.commit(ctx, l)
				case <-ctx.Done():
					return
				}
			}
		})
	}
	workers.Wait()
}

func (ls *Listings) commit(ctx context.Context, l artifact.Listing) {
	ctx, cancel := context.WithTimeout(ctx, listingTimeout)
	defer cancel()

	// Stop retrying once another zone has committed its listing, which may be newer.
	whileFirst, stop := ls.publisher.Until(ctx, func() bool { return !ls.isFirst(ctx, l) })
	defer stop()

	if err := ls.publisher.PublishListing(whileFirst, l); err != nil && !errors.Is(err, context.Canceled) {
		// The message omits the module, which may be private. The next refresh commits it again.
		ls.log.Debug("cannot store a list in the catalog", "err", err)
	}
}
