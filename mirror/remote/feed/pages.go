package feed

import (
	"context"
	"errors"
	"iter"
	"net/http"
	"strconv"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/task"
)

// Catalog is this node's view of the published changes. Each change has a sequence number (seq),
// and timestamps increase with it.
type Catalog interface {
	// Changes yields all changes starting at the given seq, in order and without gaps.
	Changes(ctx context.Context, from int64) iter.Seq2[artifact.Change, error]
	// SeqAt returns the seq of the first change at t or later. If there is none, it returns the
	// next seq.
	SeqAt(ctx context.Context, t time.Time) (int64, error)
	// Clock returns a time up to which this node's view is complete: any change that it has not
	// seen yet has a later timestamp.
	Clock(ctx context.Context) (time.Time, error)
	// Cluster returns the cluster id, or "" while it is unknown. Catalogs with the same id always
	// agree on which change has a given sequence number.
	Cluster() string
	// PolicyVersion returns the version of the policy in force, or 0.
	PolicyVersion(ctx context.Context) int64
	// Wake returns a channel that is closed at the first change after the call.
	Wake() <-chan struct{}
}

const (
	maxPages = 16 // maximum number of pages built concurrently

	// MaxWaiting limits how many clients may long-poll for new entries. Additional clients get an
	// empty page immediately.
	MaxWaiting = 256
)

// Pages serves pages of the feed from a Catalog.
type Pages struct {
	catalog   Catalog
	isPrivate func(modulePath string) bool
	closing   <-chan struct{}
	building  task.Semaphore // limits the pages that are being built
	waiting   task.Semaphore // limits the waiting clients
}

// NewPages returns a Pages that reads from c. The isPrivate function identifies modules that only
// some clients may see. When the closing channel is closed, all waiting requests return.
func NewPages(c Catalog, isPrivate func(modulePath string) bool, closing <-chan struct{}) *Pages {
	return &Pages{
		catalog:   c,
		isPrivate: isPrivate,
		closing:   closing,
		building:  make(task.Semaphore, maxPages),
		waiting:   make(task.Semaphore, MaxWaiting),
	}
}

// Page is a batch of feed entries, returned in response to a [Query].
type Page struct {
	Lines   []byte // the body, with one entry on each line
	entries int
	through time.Time // the page is complete up to this time
	behind  int64     // number of changes after this page
	cluster string
	// policy is the policy version, read before the entries were filtered. It may therefore be
	// older than the policy that was actually applied.
	policy int64
}

// SetHeader writes p's metadata to the Modmirror-Feed headers in h.
func (p *Page) SetHeader(h http.Header) {
	h[HeaderThrough] = []string{Format(p.through)}
	h[HeaderBehind] = []string{strconv.FormatInt(p.behind, 10)}
	h[HeaderPolicy] = []string{strconv.FormatInt(p.policy, 10)}
	if p.cluster != "" {
		h[HeaderID] = []string{p.cluster}
	}
}

// Page returns the page for q. A private module is included only if mayRead(path) is true. If the
// page is empty, Page waits up to q.Wait for an entry. A policy change also ends the wait, so that
// mirrors following the feed notice the change.
func (s *Pages) Page(ctx context.Context, q Query, mayRead func(modulePath string) bool) (Page, error) {
	deadline := time.Now().Add(q.Wait)
	policy := s.catalog.PolicyVersion(ctx)
	for {
		wake := s.catalog.Wake()
		p, err := s.build(ctx, q, mayRead)
		if err != nil || p.entries > 0 || p.policy != policy {
			return p, err
		}

		if !time.Now().Before(deadline) || !s.await(ctx, wake, deadline) {
			return p, nil
		}
	}
}

// await waits for the catalog to change, and reports whether it did. It returns false at the
// deadline, on cancellation or shutdown, or if too many clients are already waiting.
func (s *Pages) await(ctx context.Context, wake <-chan struct{}, deadline time.Time) bool {
	if !s.waiting.TryAcquire() {
		return false
	}
	defer s.waiting.Release()

	select {
	case <-wake:
		return true
	case <-s.closing:
	case <-time.After(time.Until(deadline)):
	case <-ctx.Done():
	}
	return false
}

// build returns the current page for q. It reads [Catalog.Clock] before the changes, so the page
// cannot claim to be complete up to a time that includes a concurrent publication it has missed.
func (s *Pages) build(ctx context.Context, q Query, mayRead func(modulePath string) bool) (p Page, err error) {
	if !s.building.Acquire(ctx) {
		return p, context.Cause(ctx)
	}
	defer s.building.Release()

	if p.through, err = s.catalog.Clock(ctx); err != nil {
		return p, err
	}
	fromSeq, err := s.catalog.SeqAt(ctx, q.Since)
	if err != nil {
		return p, err
	}
	endSeq, err := s.catalog.SeqAt(ctx, p.through.Add(time.Nanosecond))
	if err != nil {
		return p, err
	}

	p.cluster = s.catalog.Cluster()
	p.policy = s.catalog.PolicyVersion(ctx)
	return p, s.fill(ctx, &p, q, mayRead, fromSeq, endSeq)
}

// fill adds entries to p, starting at fromSeq. endSeq is the seq after the newest change, and is
// used to count the changes that do not fit. fill stops at a damaged catalog row rather than
// skipping it, because a mirror that copies the feed would otherwise never learn of that version.
func (s *Pages) fill(ctx context.Context, p *Page, q Query, mayRead func(string) bool, fromSeq, endSeq int64) error {
	var last time.Time
	for c, err := range s.catalog.Changes(ctx, fromSeq) {
		// If a damaged row follows entries that are new to the client, end the page with those
		// entries. The request for the next page will then get the error.
		damaged := errors.Is(err, artifact.ErrDamaged) && last.After(q.Since)
		if err != nil && !damaged {
			return err
		}
		if damaged || p.entries == q.limit() {
			p.through = last
			p.behind = max(endSeq-c.Seq, 1)
			return nil
		}

		if path := c.Manifest.Module.Path; s.isPrivate(path) && !mayRead(path) {
			continue
		}
		// The mirror does not serve the zip of a refused version. Omit the version unless the
		// client asked for entries that list the available files (q.Parts). A plain entry would
		// imply that all three files are available.
		if c.Refused && !q.Parts {
			continue
		}

		if p.Lines, err = EntryOf(c, q.Parts).AppendTo(p.Lines); err != nil {
			return err
		}
		p.entries++
		last = c.At
	}

	if last.After(p.through) { // an entry was published while the page was being built
		p.through = last
	}
	return nil
}
