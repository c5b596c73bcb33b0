package retry

import (
	"errors"
	"time"

	"modmirror/mirror/artifact"
)

// Either combines the errors of several sources, any of which could have answered a request. The
// result has the text and class of err. The other errors may be nil.
//
// The result takes its retry timing from the source that is most likely to answer soon, so that a
// permanently failing source does not stop the retries for another. The timing is attached even if
// err is "not found". Such an error is not retried, but the caller may go on to combine it with the
// errors of further sources.
func Either(err error, others ...error) error {
	own, _ := errors.AsType[*Fault](err)
	best := own
	for _, other := range others {
		if f, ok := errors.AsType[*Fault](other); ok && (best == nil || f.windowUsed() < best.windowUsed()) {
			best = f
		}
	}

	if err == nil || best == nil {
		return err
	}
	if best == own && best.suspectedSince.IsZero() {
		return err
	}

	combined := best.withErr(err)
	combined.suspectedSince = commonOutageStart(append([]error{err}, others...))
	return combined
}

// commonOutageStart returns since when all the sources of errs seem to have been failing. It
// returns the zero time if one of them has only had an isolated failure.
func commonOutageStart(errs []error) (latest time.Time) {
	for _, err := range errs {
		f, ok := errors.AsType[*Fault](err)
		if !ok {
			continue
		}

		start := f.outageStart()
		if start.IsZero() {
			return time.Time{}
		}
		if start.After(latest) {
			latest = start
		}
	}
	return latest
}

// windowUsed ranks faults for [Either]; lower is better. It returns how much of the retry window
// will have elapsed by the time the host accepts another request. A host that fails repeatedly gets
// a penalty of briefWait, so that it ranks behind a host that has only asked for a short pause.
func (f *Fault) windowUsed() time.Duration {
	if f.Since.IsZero() {
		return f.RetryIn()
	}
	return briefWait + time.Since(f.Since) + f.RetryIn()
}

// Oldest compares err with peerErr, the error that another node got from the same host. It returns
// err, backdated to the start of the peer's failures if those began earlier. The retry window is
// measured from that time. Without backdating, a client would wait for a whole new window at each
// node to which a load balancer sends it.
func Oldest(err, peerErr error) error {
	own, peer := Of(err), Of(peerErr)
	if own == nil || peer == nil {
		return err
	}
	if peer.Since.IsZero() || !peer.Since.Before(own.Since) {
		return err
	}

	older := own.withErr(err)
	older.Since = peer.Since
	return older
}

// WithPeerError adds peerErr, the error of a peer that was asked first, to the details of err, unless
// err is a "not found". It also backdates the fault as [Oldest] does.
func WithPeerError(err, peerErr error) error {
	if err != nil && peerErr != nil && !artifact.IsAbsent(err) {
		err = artifact.WithDetail(err, "before that, "+artifact.FullText(peerErr))
	}
	return Oldest(err, peerErr)
}
