package transfer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"slices"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store/gate"
)

// A pull keeps its bytes when it changes its source. It first tries the sources in the usual order,
// and leaves each that breaks or is slow ([stall.IsSlow]). It then returns to the fastest of them.
//
// While a client waits, the pull also searches for a better source: the peers that have sent nothing,
// and the upstream. It repeats that at doubling intervals, because a peer may get the blob meanwhile.

// acceptFunc reads a body whose first byte is at position start of its blob.
type acceptFunc func(body io.Reader, start int64, source string) error

// UpstreamFunc requests a published zip from its upstream, if this node may do so.
type UpstreamFunc func(ctx context.Context, man artifact.Manifest, resume *artifact.Resume,
	accept func(body io.Reader, size int64, source string) error) error

// download passes the parts of a blob to admit until that succeeds, which it reports. It also returns
// nil if a concurrent transfer has stored the blob. pace may be nil.
func (p *Puller) download(ctx context.Context, man artifact.Manifest, w artifact.Want, pace gate.Pacer,
	admit func(gate.Delivery) error) (accepted bool, err error) {
	if w.Kind == artifact.Zip {
		p.config.Gate.TakeOver(ctx, man)
	}

	kept := func() int64 { return p.config.Gate.Kept(w.Ref) }
	err = retry.Loop{Window: p.config.RetryFor}.Resume(ctx, kept, func(ctx context.Context) error {
		r := &round{Puller: p, man: man, want: w, pace: pace, admit: admit}
		r.want.Offset = r.offset
		err := r.run(ctx)
		accepted = r.accepted
		return err
	})
	return accepted, err
}

// round tries all sources of a blob, for as long as one of them makes progress.
type round struct {
	*Puller
	man   artifact.Manifest
	want  artifact.Want
	pace  gate.Pacer
	admit func(gate.Delivery) error

	began     time.Time
	senders   []sender  // the sources that are worth another request
	responded []string  // the source of each response so far
	slow      []string  // the sources that were left for being slow
	searchAt  time.Time // when the next search is due; zero if no source is left to find

	hasUpstream bool // the upstream has given no final response
	isWhole     bool // resuming has failed, so the blob must arrive in one piece
	accepted    bool
}

type sender struct {
	name string
	rate float64 // new bytes per second in its last response
}

func (r *round) run(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx) // see [Peers.Fetch]
	defer cancel()

	r.began, r.searchAt = time.Now(), time.Now()
	r.hasUpstream = r.config.Upstream != nil && r.want.Kind == artifact.Zip

	err := r.fromSources(ctx, r.want, r.accept)
	for !isFinal(ctx, err) {
		next := r.fromFastest
		if r.needsHelp() && !r.isWhole && isDue(r.searchAt) && r.want.Background.IsPromoted() {
			next = r.search
		} else if len(r.senders) == 0 {
			break
		}

		// The first error describes all peers. A later "not found" of one source must not replace it.
		if nextErr := next(ctx); isFinal(ctx, nextErr) {
			err = artifact.NotAbsent(nextErr)
		}
	}
	return err
}

// isFinal reports whether no other source would change the result of a pull.
func isFinal(ctx context.Context, err error) bool {
	return err == nil || ctx.Err() != nil || gate.IsForged(err) || errors.Is(err, artifact.ErrNoSpace)
}

func (r *round) offset() int64 {
	if r.isWhole {
		return 0
	}
	return r.config.Gate.Kept(r.want.Ref)
}

func isDue(t time.Time) bool { return !t.IsZero() && !time.Now().Before(t) }

// needsHelp reports whether a pull has begun, but its sources are slow, gone or keep breaking.
func (r *round) needsHelp() bool {
	const toleratedBreaks = 1
	return len(r.slow) > 0 || r.offset() > 0 && (len(r.senders) == 0 || len(r.responded) > toleratedBreaks)
}

// search tries the sources that have sent nothing so far.
func (r *round) search(ctx context.Context) error {
	var asked []string
	isNew := func(source string) bool { return !slices.Contains(r.responded, source) }

	w := r.want
	w.From = func(source string) bool {
		asked = append(asked, source)
		return isNew(source)
	}

	// Without a slow sender to wait for, the peers have only just been asked.
	err := errNotReturned
	if len(r.slow) > 0 {
		err = r.fromPeers(ctx, w, r.accept)
	}
	if r.hasUpstream && !r.isWhole && !isFinal(ctx, err) {
		err = r.fromUpstream(ctx)
	}

	r.searchAt = time.Time{}
	if r.hasUpstream || len(asked) == 0 || slices.ContainsFunc(asked, isNew) {
		r.searchAt = time.Now().Add(max(time.Since(r.began), gate.TransferStall))
	}
	return err
}

func (r *round) fromFastest(ctx context.Context) error {
	slices.SortStableFunc(r.senders, func(a, b sender) int { return cmp.Compare(b.rate, a.rate) })
	fastest := r.senders[0].name
	r.senders = r.senders[1:]

	switch fastest {
	case gate.FromUpstream:
		return r.fromUpstream(ctx)
	case gate.FromBucket:
		return r.fromBucket(ctx, r.want, r.accept)
	}

	w := r.want
	w.From = func(source string) bool { return source == fastest }
	return r.fromPeers(ctx, w, r.accept)
}

func (r *round) fromUpstream(ctx context.Context) error {
	// An upstream may take minutes to respond, in which a peer would make progress.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(gate.TransferStall, cancel)
	defer silence.Stop()

	resume := &artifact.Resume{HasOtherSources: true, Offset: r.offset()}
	err := r.config.Upstream(ctx, r.man, resume, func(body io.Reader, size int64, _ string) error {
		if size >= 0 && size != r.want.Ref.Size {
			return fmt.Errorf("the zip is packed differently now: %w", artifact.ErrUnavailable)
		}

		silence.Stop()
		defer silence.Reset(gate.TransferStall)
		err := r.accept(body, resume.Start, gate.FromUpstream)
		resume.Offset = r.offset()
		return err
	})

	isTransient := retry.Of(err) != nil || ctx.Err() != nil
	r.hasUpstream = isTransient && !slices.Contains(r.responded, gate.FromUpstream)
	return err
}

// accept passes a response to the gate, and notes whether its source is worth another request.
func (r *round) accept(body io.Reader, start int64, source string) error {
	before, began := r.offset(), time.Now()
	err := r.admit(gate.Delivery{
		Body:    leaveIfSlow(body, r.leaveRule(source)),
		Source:  source,
		Pace:    withBodyPacer(r.pace, body),
		Resumes: !r.isWhole,
		Start:   start,
	})
	added, took := r.offset()-before, time.Since(began)

	r.responded = append(r.responded, source)
	r.accepted = err == nil
	if errors.Is(err, errSlow) {
		r.slow = append(r.slow, source)
	}
	switch {
	case errors.Is(err, gate.ErrStartOver) && !r.isWhole:
		r.isWhole = true
		if source != gate.FromUpstream {
			r.senders = append(r.senders, sender{name: source})
		}
	case errors.Is(err, gate.ErrGap):
		r.senders = append(r.senders, sender{name: source, rate: math.Inf(1)})
	case errors.Is(err, errSlow), stall.IsProgress(added, took):
		r.senders = append(r.senders, sender{name: source, rate: float64(max(added, 0)) / took.Seconds()})
	}
	return err
}

// leaveRule returns the function that decides whether to leave a slow response. Another goroutine
// calls it, so it has a copy of the round's state.
func (r *round) leaveRule(source string) func(received int64) bool {
	ref, isWhole, searchAt := r.want.Ref, r.isWhole, r.searchAt
	isFirstTry, wasStored := !slices.Contains(r.slow, source), r.config.Store.Has(ref)

	return func(received int64) bool {
		clientWaits := r.want.Background.IsPromoted()
		switch {
		case !wasStored && r.config.Store.Has(ref): // a concurrent pull was faster
			return true
		case isWhole:
			return false
		case source == gate.FromBucket: // a return to the bucket starts at byte 0
			return isFirstTry && clientWaits && received < ref.Size/2
		}
		return isFirstTry || clientWaits && isDue(searchAt)
	}
}
