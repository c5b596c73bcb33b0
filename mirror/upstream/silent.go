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
	// silentAfter is the number of consecutive unanswered requests that make an entry silent. A
	// live upstream answers one of three.
	silentAfter = 3

	silentMinWait    = 5 * time.Second // a request that timed out sooner does not count
	silentCheckEvery = time.Second     // how often [List.Watch] checks
	probeEvery       = 5 * time.Second
)

// errBusy means that a request was not sent, because the host has no free slot.
var errBusy = errors.New("too many requests")

// watched is a source that tracks whether it answers.
type watched struct {
	source

	mu         sync.Mutex // guards the fields below
	unanswered int        // number of consecutive unanswered requests
	since      time.Time  // when the first of them was sent
	err        error      // the error of the last of them

	refusals
	blockage blockage
}

func (w *watched) open(ctx context.Context, q request) (*response, error) {
	begin := time.Now()
	a, err := w.source.open(ctx, q)
	if !errors.As(err, new(sparedError)) {
		w.record(begin, err)
		w.noteRefusal(q, err)
		w.blockage.note(q, err)
	}
	return a, err
}

// record records the result of a request. Any status is an answer. A canceled request does not
// count.
func (w *watched) record(begin time.Time, err error) {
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

// silent returns why the source counts as silent, or nil if it does not.
func (w *watched) silent() error {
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

// Silent returns an error if all entries are silent, and nil if one may still answer. Entries
// behind a silent one and a "," are never asked, so they do not count. A nil list is not silent.
func (l *List) Silent() (err error) {
	if l == nil {
		return nil
	}

	for _, e := range l.entries {
		if e.direct { // "direct" has many hosts, which clients choose
			break
		}

		why := e.src.silent()
		if why == nil {
			return nil
		}
		if err == nil {
			err = why
		}
		if !e.fallback {
			break
		}
	}

	return err
}

// Probe sends a dummy request to each silent entry. Any response ends the silence.
func (l *List) Probe(ctx context.Context) {
	for _, e := range l.entries {
		// If a retry.Host has noticed the silence, it sends the probes itself.
		if e.src.silent() == nil || !e.src.silentSince().IsZero() {
			continue
		}
		if a, err := e.src.open(ctx, request{kind: "probe", path: "/"}); err == nil {
			a.body.Close()
		}
	}
}

// Watch logs when the list becomes silent or recovers, and probes it while it is silent. It also
// checks refusals; see [List.Refusing]. It returns when ctx ends.
func (l *List) Watch(ctx context.Context) {
	tick := time.NewTicker(silentCheckEvery)
	defer tick.Stop()

	var was error
	var next time.Time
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
		case err == nil && was != nil:
			l.log.Info("the upstream answers again")
		case err != nil && was == nil:
			l.log.Warn("the upstream does not answer; other nodes fetch instead, if they can reach it", "err", err)
			next = time.Now().Add(probeEvery)
		case err != nil && !time.Now().Before(next):
			l.Probe(ctx)
			next = time.Now().Add(probeEvery)
		}
		was = err
	}
}
