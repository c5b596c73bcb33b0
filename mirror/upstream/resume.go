package upstream

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/base/task"
)

// This file has the HTTP side of resumed downloads (RFC 9110, section 14). A source need not
// announce Accept-Ranges, because the public Go module proxy supports ranges without it.
//
// Some sources and firewalls mishandle Range, but no error shows that. So every resumed request has
// the header, with the three exceptions of [rangeStart]. testdata/ranges.txt shows the results.

const (
	// rangeWait is how long a request with Range may get no response before its duplicates omit it.
	rangeWait = time.Minute

	// minLateAttempts keeps one more transient error from failing the download.
	minLateAttempts = 3
	// latePause lets [retry.Host] admit another request for a failing file.
	latePause = time.Second
)

// rangeFacts describes the occasion of one request.
type rangeFacts struct {
	waited   time.Duration // how long the original of this duplicate has got no response
	isRepeat bool          // the request confirms a final error; see [httpSource.sendOnce]
	isLate   bool          // Range has brought nothing; see [List.resume] and [List.resumeOnce]
}

// rangeStart returns the position from which a Range header requests a file, or 0 for no header.
func rangeStart(kept int64, f rangeFacts) int64 {
	if f.waited >= rangeWait || f.isRepeat || f.isLate {
		return 0
	}
	return kept
}

// offset returns the [rangeStart] of q.
func (q request) offset() int64 { return rangeStart(q.resume.Kept(), q.facts) }

// resume downloads q for as long as that makes progress. After a retry window without any, the late
// attempts request the whole file, unless the source is down. There are minLateAttempts of them.
// Once the source has responded with 200, they go on for half a window if that is longer. By default,
// the next node then gets its turn within the 60 s for which many balancers wait.
func (l *List) resume(ctx context.Context, q request, attempt func(context.Context, request) error) error {
	if q.resume != nil && q.resume.HasOtherSources {
		return l.resumeOnce(ctx, q, attempt)
	}

	began := time.Now()
	err := retry.Loop{Window: l.retryFor}.Resume(ctx, q.resume.Kept, func(ctx context.Context) error {
		return attempt(ctx, q)
	})
	if q.resume.Kept() == 0 {
		return err
	}

	// If the whole file is what breaks, and this download has used no retry window of its own, the
	// caller's retries do the same as late attempts. They also end at once in a lasting outage.
	if fault := retry.Of(err); fault != nil && fault.Since.Before(began) && brokeWhole(err) {
		return err
	}

	q.facts.isLate = true
	lateSince, window := time.Now(), time.Duration(0)
	for n := 0; ; n++ {
		awaitsTurn := n > 0 && errors.As(err, new(throttledError)) // behind the attempts for other zips
		if brokeWhole(err) || awaitsTurn {
			window = l.retryFor / 2
		}
		if n >= minLateAttempts && time.Since(lateSince) >= window {
			return err
		}

		if !l.awaitLateAttempt(ctx, q, err) {
			return err
		}
		err = attempt(ctx, q)
	}
}

// resumeOnce makes one attempt. If it was sent with Range and brought nothing, one late attempt follows.
func (l *List) resumeOnce(ctx context.Context, q request, attempt func(context.Context, request) error) error {
	kept, began := q.resume.Kept(), time.Now()
	err := attempt(ctx, q)

	mayBeRange := kept > 0 && !brokeWhole(err) && !errors.As(err, new(throttledError))
	progressed := stall.IsProgress(q.resume.Kept()-kept, time.Since(began))
	if !mayBeRange || progressed || !l.awaitLateAttempt(ctx, q, err) {
		return err
	}

	q.facts.isLate = true
	return attempt(ctx, q)
}

// awaitLateAttempt pauses after an attempt that has ended with err. It returns false if that error is
// final, or the source is down.
func (l *List) awaitLateAttempt(ctx context.Context, q request, err error) bool {
	fault := retry.Of(err)
	if fault == nil || fault.RetryIn() >= l.retryFor {
		return false
	}
	return l.Health(q.module.Path, 0).State < retry.Down && task.Sleep(ctx, fault.RetryIn()+latePause)
}

// brokeWhole reports whether a response with the status 200 has broken or stalled.
func brokeWhole(err error) bool {
	e, ok := errors.AsType[*Error](err)
	return ok && e.brokeWhole
}

// setRange requests the bytes from q.offset on.
func setRange(h http.Header, q request) {
	if q.offset() == 0 {
		return
	}

	h.Set("Range", fmt.Sprintf("bytes=%d-", q.offset()))
	if q.resume.IfRange != "" {
		h.Set("If-Range", q.resume.IfRange)
	}
}

// rangeOf returns where the body of a response begins in its file, and the file's size or -1. ok is
// false unless the body is the whole file, or continues it at q.offset.
func rangeOf(resp *http.Response, q request) (start, size int64, ok bool) {
	offset := q.offset()
	if resp.StatusCode != http.StatusPartialContent || offset == 0 {
		return 0, resp.ContentLength, resp.StatusCode == http.StatusOK
	}

	rest, continues := strings.CutPrefix(resp.Header.Get("Content-Range"), fmt.Sprintf("bytes %d-", offset))
	_, total, _ := strings.Cut(rest, "/")
	size, err := strconv.ParseInt(total, 10, 64)
	return offset, size, continues && err == nil && size > offset && size <= q.limit
}

// strongETag returns the ETag of a response if it promises identical bytes, and otherwise "".
func strongETag(h http.Header) string {
	if etag := h.Get("ETag"); len(etag) > 2 && strings.HasPrefix(etag, `"`) {
		return etag
	}
	return ""
}
