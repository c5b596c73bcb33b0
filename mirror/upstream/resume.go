package upstream

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/egress"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// This file has the HTTP side of resumed downloads (RFC 9110, section 14). A source need not
// announce Accept-Ranges, because the public Go module proxy supports ranges without it.
//
// Some sources and firewalls mishandle Range, and resuming must never do worse than starting again.
// So no download fails before a request without Range has failed too, unless the source is down:
//
//	a request with Range gets          Range is omitted
//	a final error, such as 404         at once; see [httpSource.sendOnce]
//	no response                        in the duplicates that [retry.Send] sends after rangeWait,
//	                                   or after four times as long if it has worked
//	an error that shows an outage      in the last attempt
//	any other error                    in the next attempt, once; then in the last attempt

const (
	rangeWait = 25 * time.Second
	// lastAttemptPause lets [retry.Host] admit another request for a failing file.
	lastAttemptPause = time.Second
)

// resume calls attempt until the download of q is complete, or makes no more progress.
func (l *List) resume(ctx context.Context, q request, attempt func(context.Context) error) error {
	var finalErr error
	err := retry.Loop{Window: l.retryFor}.Resume(ctx, q.resume.Kept, func(ctx context.Context) error {
		q.ranges.wasOmitted = false
		err := attempt(ctx)
		if q.ranges.wasOmitted && retry.Of(err) != nil { // the link may break any response
			err = attempt(ctx)
		}

		if q.ranges.isUseless { // the kept bytes save nothing, so leave the retries to the caller
			finalErr, err = err, nil
		}
		return err
	})

	fault := retry.Of(err)
	if fault == nil || !q.ranges.hasFailed || fault.RetryIn() >= l.retryFor {
		return cmp.Or(finalErr, err)
	}
	if l.Health(q.module.Path, 0).State >= retry.Down || !task.Sleep(ctx, fault.RetryIn()+lastAttemptPause) {
		return err
	}

	q.ranges.isLastAttempt = true
	return attempt(ctx)
}

// rangeState is what one download has learned about Range at a source.
type rangeState int

const (
	rangeUntried rangeState = iota
	rangeSuspect            // it may have caused the last failure
	rangeCleared            // a request without it has failed too, or the source ignores it
	rangeWorks              // it has brought progress
)

// rangeChoice decides which requests of one download have a Range header.
type rangeChoice struct {
	states        map[source]rangeState
	isLastAttempt bool

	hasFailed  bool // a request with Range has brought no progress, and none has since
	isUseless  bool // a source has sent the kept bytes again
	wasOmitted bool // it has done so because the request had no Range
}

// doRequest calls [doRequest], with or without Range. A nil rangeChoice sends none.
func (c *rangeChoice) doRequest(ctx context.Context, src source, m *metrics, q request,
	use func(body io.Reader, size int64) error) error {
	kept := q.resume.Kept()
	if kept == 0 {
		return doRequest(ctx, src, m, q, use)
	}
	if c.states[src] != rangeSuspect && !c.isLastAttempt {
		q.offset, q.trustsRange = kept, c.states[src] == rangeWorks
	}

	began, received := time.Now(), int64(0)
	err := doRequest(ctx, src, m, q, func(body io.Reader, size int64) error {
		c.isUseless = q.resume.Start == 0
		c.wasOmitted = c.isUseless && q.offsetAfter(time.Since(began)) == 0
		counted := &io.LimitedReader{R: body, N: math.MaxInt64}
		defer func() { received = math.MaxInt64 - counted.N }()
		return use(counted, size)
	})
	if received == 0 && showsOutage(err) {
		c.isUseless = false // an outage says nothing about Range
	}
	if retry.Of(err) == nil || errors.As(err, new(throttledError)) {
		return err
	}

	c.hasFailed = !stall.IsProgress(received, time.Since(began))
	switch {
	case !c.hasFailed && !c.isUseless:
		c.states[src] = rangeWorks
	case !c.hasFailed || q.offset == 0:
		c.states[src] = rangeCleared
	case c.states[src] == rangeUntried && !showsOutage(err):
		c.states[src] = rangeSuspect
	}
	return err
}

// offsetAfter returns the offset for a duplicate of q that is sent after some time without a response.
func (q request) offsetAfter(waited time.Duration) int64 {
	limit := rangeWait
	if q.trustsRange {
		limit *= 4
	}

	if waited > limit {
		return 0
	}
	return q.offset
}

// showsOutage reports whether err is a failed dial, a timeout, or the status of a busy or absent server.
func showsOutage(err error) bool {
	if e, ok := errors.AsType[*Error](err); ok {
		switch e.Status {
		case http.StatusTooManyRequests, http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
			return true
		}
	}

	op, ok := errors.AsType[*net.OpError](err)
	return ok && (op.Op == "dial" || op.Op == "proxyconnect") || egress.Of(err) != nil ||
		errors.Is(err, context.DeadlineExceeded) || egress.IsDeadConnection(err)
}

// setRange requests the bytes from q.offset on.
func setRange(h http.Header, q request) {
	if q.offset == 0 {
		return
	}

	h.Set("Range", fmt.Sprintf("bytes=%d-", q.offset))
	if q.resume.IfRange != "" {
		h.Set("If-Range", q.resume.IfRange)
	}
}

// rangeOf returns where the body of a response begins in its file, and the file's size or -1. ok is
// false unless the body is the whole file, or continues it at q.offset.
func rangeOf(resp *http.Response, q request) (start, size int64, ok bool) {
	if resp.StatusCode != http.StatusPartialContent || q.offset == 0 {
		return 0, resp.ContentLength, resp.StatusCode == http.StatusOK
	}

	rest, continues := strings.CutPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", q.offset))
	_, total, _ := strings.Cut(rest, "/")
	size, err := strconv.ParseInt(total, 10, 64)
	return q.offset, size, continues && err == nil && size > q.offset && size <= q.limit
}

// strongETag returns the ETag of a response if it promises identical bytes, and otherwise "".
func strongETag(h http.Header) string {
	if etag := h.Get("ETag"); len(etag) > 2 && strings.HasPrefix(etag, `"`) {
		return etag
	}
	return ""
}
