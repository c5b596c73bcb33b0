package upstream

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
)

// These constants rank errors from least to most significant. If several upstreams fail,
// [List.tryEntries] returns the error with the highest rank. Among equal ranks it prefers the last
// error, as the go command does. For bad content and [artifact.SearchFailed] errors, it prefers the
// first.
const (
	rankNotFound  = iota // the upstream does not have the file
	rankFailed           // the upstream failed or denied the request
	rankMalformed        // the answer is malformed
	rankRefused          // the content failed the caller's verification
)

// tryEntries tries the upstreams in the list in order and passes the response body to the callback.
// If verified is true, the callback validates the content, and bad content falls through to the
// next entry even after a "," separator, which normally falls through only on "not found". That is
// safe because the next entry's content is validated too.
func (l *List) tryEntries(ctx context.Context, req request, verified bool,
	use func(e *Entry, body io.Reader, size int64) error) (err error) {
	if l.explain != nil {
		defer func() { err = l.explain(err) }()
	}

	var w walk
	for i, e := range l.entries {
		l.allotTime(ctx, &req, i)
		err := doRequest(ctx, e.src, l.metrics, req, func(body io.Reader, size int64) error {
			return use(e, body, size)
		})
		if err == nil {
			return nil
		}
		if errors.Is(err, errFirewalled) && w.rank == rankNotFound {
			return fmt.Errorf("%w; %w", uncertainNotFound(w.notFound, err), artifact.ErrFirewalled)
		}
		if errors.Is(err, errSkipped) {
			break
		}
		if block, ok := blockOf(req.module, err); ok && l.onMalware != nil {
			l.onMalware(block)
			return err
		}

		rank, callerErr := rankOf(err)
		if callerErr != nil {
			return callerErr
		}
		if rank >= rankMalformed {
			l.log.Warn("upstream sent an invalid response",
				"upstream", e.String(), "kind", req.kind, "err", unwrapCallback(err))
		}
		w.add(e, rank, err)

		failedVerification := verified && rank >= rankMalformed
		tryNext := rank == rankNotFound || e.fallback || failedVerification
		if !tryNext || ctx.Err() != nil {
			break
		}
	}

	if w.best == nil {
		return errOff // the list is only "off"
	}
	if w.rank == rankFailed {
		// The retry timing comes from the entry that is most likely to recover. Otherwise a
		// permanently failing entry would stop the retries for the others.
		w.best = retry.Either(w.best, w.errs...)
	}
	return l.settle(ctx, req, &w)
}

// walk holds the errors of the entries that one request has tried.
type walk struct {
	errs []error // in the order of the entries
	last *Entry  // the entry of the last error

	best error // the error with the highest rank
	rank int

	lacking  []*Entry // the entries that answered "not found"
	notFound error    // the last of these answers
}

func (w *walk) add(e *Entry, rank int, err error) {
	w.errs, w.last = append(w.errs, err), e
	if rank == rankNotFound {
		w.lacking, w.notFound = append(w.lacking, e), err
	}
	if w.best == nil || outranks(rank, w.rank, w.best) {
		w.best, w.rank = unwrapCallback(err), rank
	}
}

// outranks reports whether a new error with the given rank should replace bestErr, the most
// significant error so far.
func outranks(rank, bestRank int, bestErr error) bool {
	if rank != bestRank {
		return rank > bestRank
	}
	return rank <= rankFailed && !artifact.SearchFailed(bestErr)
}

// allotTime sets how long req may wait for entry i. If a later entry can take over after a timeout,
// the remaining time of ctx is divided equally among the remaining entries.
func (l *List) allotTime(ctx context.Context, req *request, i int) {
	e := l.entries[i]
	entriesLeft := len(l.entries) - i
	if !e.direct && l.direct != nil && !l.direct.reached.Load() {
		// The list ends with "direct", but this node has never reached a git host and may be behind
		// a firewall. Do not reserve time for "direct" at the expense of a slow proxy.
		entriesLeft--
	}

	req.lastResort = !e.fallback || entriesLeft == 1
	if !req.lastResort {
		req.timeShare = min(shareOf(ctx, entriesLeft), req.maxHeaderWait())
		req.shareEnd = time.Now().Add(req.timeShare)
	}
}

// maxHeaderWait returns how long to wait for response headers when there is another entry to fall
// back to. Version lists arrive quickly unless the path is not a module. Artifacts can take much
// longer, because the upstream may have to fetch them first.
func (q request) maxHeaderWait() time.Duration {
	if q.kind == "list" || q.kind == "latest" {
		return 10 * time.Second
	}
	return time.Hour
}

// shareOf divides the remaining time of ctx among entries. It returns 0 if ctx has no time limit.
func shareOf(ctx context.Context, entries int) time.Duration {
	if left, ok := stall.TimeLeft(ctx); ok {
		return left / time.Duration(entries)
	}
	return 0
}

// rankOf rates the significance of an upstream's error, so that tryEntries can choose which one to
// report. If the error is the caller's own and not the upstream's fault, it is returned as
// callerErr instead.
func rankOf(err error) (rank int, callerErr error) {
	callbackErr, fromCallback := errors.AsType[*callbackError](err)
	sourceErr, fromSource := errors.AsType[*Error](err)
	gotBody := fromCallback || fromSource && sourceErr.Status == http.StatusOK

	switch {
	case errors.Is(err, artifact.ErrVerification):
		return rankRefused, nil
	case errors.Is(err, artifact.ErrMalformed) && gotBody:
		return rankMalformed, nil
	case fromCallback && errors.Is(callbackErr.error, fs.ErrNotExist):
		// The callback could not find a local file or directory. That must not be reported as a
		// missing module.
		return 0, fmt.Errorf("%v: %w", callbackErr.error, artifact.ErrUnavailable)
	case fromCallback:
		return 0, callbackErr.error
	case errors.Is(err, fs.ErrNotExist):
		return rankNotFound, nil
	}
	return rankFailed, nil
}

func unwrapCallback(err error) error {
	if u, ok := errors.AsType[*callbackError](err); ok {
		return u.error
	}
	return err
}
