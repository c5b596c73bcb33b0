package upstream

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"modmirror/mirror/artifact"
)

const (
	// silentAfter is the number of consecutive unanswered requests after which an upstream is
	// considered unresponsive ("silent"). A working upstream should answer at least one in three.
	silentAfter = 3

	// silentMinWait is how long a request must have waited for its timeout to count against the
	// upstream.
	silentMinWait    = 5 * time.Second
	silentCheckEvery = time.Second // how often [List.Watch] checks the upstreams' health
	probeEvery       = 5 * time.Second
)

// errBusy means that a request was not sent because the host's concurrency limit was reached.
var errBusy = errors.New("too many requests")

// monitoredSource wraps a source and tracks whether it is responding.
type monitoredSource struct {
	source

	mu         sync.Mutex // guards the fields below
	unanswered int        // number of consecutive unanswered requests
	since      time.Time  // when the first unanswered request was sent
	err        error      // the error from the latest unanswered request

	refusals
	blockage blockage
}

func (w *monitoredSource) open(ctx context.Context, q request) (*response, error) {
	begin := time.Now()
	resp, err := w.source.open(ctx, q)
	if !errors.As(err, new(throttledError)) {
		w.record(begin, err)
		w.noteRefusal(q, err)
		w.blockage.note(q, err)
	}
	return resp, err
}

// record updates the count of unanswered requests. A response with any HTTP status resets it.
// Cancelled requests are ignored.
func (w *monitoredSource) record(begin time.Time, err error) {
	e, ok := errors.AsType[*Error](err)
	answered := !ok || e.Status != 0
	if !answered && !e.sentAt.IsZero() {
		begin = e.sentAt
	}

	timedOutEarly := errors.Is(err, context.DeadlineExceeded) && time.Since(begin) < silentMinWait
	provesNothing := timedOutEarly || errors.Is(err, context.Canceled) || errors.Is(err, errBusy)
	if !answered && provesNothing {
		return
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if answered {
		w.unanswered, w.err = 0, nil
		return
	}

	w.unanswered++
	if w.unanswered == 1 {
		w.since = begin
	}
	w.err = err
}

// silent returns an error if the source is considered unresponsive.
func (w *monitoredSource) silent() error {
	if since := w.silentSince(); !since.IsZero() {
		return fmt.Errorf("no answer since %s: %w", since.UTC().Format(time.RFC3339), artifact.ErrSilent)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.unanswered < silentAfter {
		return nil
	}
	return fmt.Errorf("no answer since %s: %w: %w", w.since.UTC().Format(time.RFC3339), w.err, artifact.ErrUnavailable)
}

// Silent returns an error if every proxy in the list that a request could reach is unresponsive. As
// in GOPROXY, a request does not get past a failing proxy that is followed by ",", so the entries
// after such a proxy are ignored. A nil List returns nil.
func (l *List) Silent() (err error) {
	if l == nil {
		return nil
	}

	for _, e := range l.entries {
		if e.direct { // "direct" is not a single host whose health could be tracked
			break
		}

		entryErr := e.src.silent()
		if entryErr == nil {
			return nil
		}
		if err == nil {
			err = entryErr
		}
		if !e.fallback {
			break
		}
	}

	return err
}

// Probe sends a dummy request to each unresponsive proxy in the list. Any response marks it as
// working again.
func (l *List) Probe(ctx context.Context) {
	for _, e := range l.entries {
		// Skip working entries, and those that retry.Host is already probing.
		if e.src.silent() == nil || !e.src.silentSince().IsZero() {
			continue
		}
		if resp, err := e.src.open(ctx, request{kind: "probe", path: "/"}); err == nil {
			resp.body.Close()
		}
	}
}

// Watch monitors the upstream proxies until ctx is done. It logs when they all stop responding,
// probes them until one recovers, and logs that too. It also detects a proxy that refuses all
// requests from this node, which [List.Refusing] reports.
func (l *List) Watch(ctx context.Context) {
	tick := time.NewTicker(silentCheckEvery)
	defer tick.Stop()

	var previousErr error
	var nextProbe time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}

		l.checkRefusals(ctx)
		l.checkBlock(ctx)

		err := l.Silent()
		switch {
		case err == nil && previousErr != nil:
			l.log.Info("the upstream answers again")
		case err != nil && previousErr == nil:
			l.log.Warn("the upstream does not answer; other nodes fetch instead, if they can reach it", "err", err)
			nextProbe = time.Now().Add(probeEvery)
		case err != nil && !time.Now().Before(nextProbe):
			l.Probe(ctx)
			nextProbe = time.Now().Add(probeEvery)
		}
		previousErr = err
	}
}
