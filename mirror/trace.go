package mirror

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/guard"
)

// A request gets its trace when it may have to wait, so that a hit in the hot cache needs none.

// traceOf returns the trace of a request, which it creates if necessary.
func (m *Mirror) traceOf(w *response) *requests.Request {
	if w.trace == nil {
		r := w.request
		w.trace = m.config.Requests.Begin(w.origin, requests.Arrival{
			HTTP:       r,
			Start:      w.start,
			Address:    fairshare.Client(r.Context()),
			Path:       m.shownPath(w, r),
			IsProxied:  m.isProxied(r),
			IsHTTPS:    m.isHTTPS(r),
			AtBalancer: m.timeAtBalancer(r, w.start),
		})
	}
	return w.trace
}

// traced returns the request with its trace in the context. Call it after the access check, which
// decides whether the list of running requests may show the path.
func (m *Mirror) traced(w *response) *http.Request {
	w.request = w.request.WithContext(trace.With(w.request.Context(), &m.traceOf(w).Trace))
	return w.request
}

// hidesPath reports whether a request's path must stay out of the log and the list of requests. A
// malformed path may also contain the name of a private module, if any are configured.
func (m *Mirror) hidesPath(w *response) bool {
	return w.hidePath || w.class == classBad && !m.config.Private.IsEmpty()
}

func (m *Mirror) shownPath(w *response, r *http.Request) string {
	if m.hidesPath(w) {
		return requests.HiddenPath
	}
	return printable.Truncate(r.URL.Path, 512)
}

// shownError returns the text of an error, unless it may name a hidden path.
func (m *Mirror) shownError(w *response, r *http.Request, err error) string {
	switch {
	case !m.hidesPath(w):
		return logText(err)
	case isRejectedToken(r, err):
		return whyRejected(err)
	}
	return ""
}

func (w *response) hasWaited() bool { return w.trace != nil && w.trace.HasWaited() }

// mayStayOpen reports whether the request may be a stream or a long poll.
func (w *response) mayStayOpen() bool {
	return w.class == classPage || w.class == classIndex || w.class == classEvents
}

// hasFailed reports whether the client got an error, or an incomplete response. A 404 is an ordinary
// response to the go command, and clients end streams by disconnecting.
func (w *response) hasFailed() bool {
	switch {
	case w.isRedirectToSignIn(), w.isRejectedForm():
		return false
	case w.status >= http.StatusBadRequest:
		return w.status != http.StatusNotFound
	case w.status == 0 && needsCommit(w.request):
		return false // an edge sends duplicates of a slow request, and cancels those that lose
	}
	return w.err != nil && !w.mayStayOpen()
}

// isRedirectToSignIn reports whether the router has turned a browser's 401 into a redirect.
func (w *response) isRedirectToSignIn() bool {
	return w.status == http.StatusUnauthorized && w.ResponseWriter != nil && w.Header()["Location"] != nil
}

// isRejectedForm reports whether a page has asked its user to correct an input.
func (w *response) isRejectedForm() bool {
	isSubmitted := w.request.Method == http.MethodPost && w.status/100 == 4
	return w.class == classPage && (isSubmitted || w.status == http.StatusBadRequest)
}

// NoteError records the cause of an error response that another package's handler sends.
// The client gets the same text.
func (w *response) NoteError(err error) { w.err = sentError{err} }

// sentError is an error whose whole text the client has received.
type sentError struct{ error }

func (e sentError) Unwrap() error { return e.error }

// setTiming tells the client what its request has waited for. A refusal must not reveal whether a
// module exists, so it gets no such header.
func (w *response) setTiming(h http.Header, status int) {
	if w.hasWaited() && status/100 != 4 {
		h[trace.TimingHeader] = []string{trace.Timing(w.trace.Steps(time.Now()))}
	}
}

// beginSending begins the last step, which lasts from the response's header to its end.
func (w *response) beginSending() {
	if w.trace != nil && w.status != 0 && !w.isSendingTraced {
		w.isSendingTraced = true
		w.trace.BeginAt(trace.Client, w.beganAt)
	}
}

// endTrace passes a request to the list of requests. It returns the steps, or nil if the request was
// quick and has not waited.
func (m *Mirror) endTrace(w *response, r *http.Request, took time.Duration) []trace.Step {
	hasWaited, hasFailed := w.hasWaited(), w.hasFailed()
	isSampled := w.origin.Sampled && m.config.Requests.IsExporting()
	atBalancer := m.timeAtBalancer(r, w.start)
	if !hasWaited && !hasFailed && !isSampled && atBalancer+took < requests.Slow {
		if w.trace != nil {
			w.trace.Discard()
		}
		return nil
	}

	t := m.traceOf(w)
	w.beginSending()

	isIdle := w.mayStayOpen() && !hasWaited && !hasFailed
	if isIdle || isProbe(r) {
		t.Discard()
	} else {
		t.End(m.shownPath(w, r), m.resultOf(w, r))
	}
	return t.Steps(w.start.Add(took))
}

// resultOf returns the end of a request, as the list of requests may show it.
func (m *Mirror) resultOf(w *response, r *http.Request) requests.Result {
	if w.isRedirectToSignIn() {
		return requests.Result{Status: http.StatusSeeOther}
	}

	result := requests.Result{Status: w.status, Failed: w.hasFailed()}
	result.Err = m.shownError(w, r, cmp.Or(w.err, w.firstErr)) // the first error explains the retries of a success

	var rejected interface{ Owner() string }
	if errors.As(w.err, &rejected) {
		result.Owner = rejected.Owner()
	}

	switch {
	case !result.Failed || w.status < http.StatusBadRequest:
	case result.Err == "":
		result.Err = namelessReason(r, w.status, w.err)
		result.Reason = result.Err
	case m.hidesPath(w):
		result.Reason = result.Err
	case errors.As(w.err, new(sentError)):
		result.Reason = w.err.Error()
	case w.err != nil:
		result.Reason = Reason(w.err)
	}
	return result
}

// namelessReason explains a failure without the name of its module. err is nil if a page has sent its
// own error.
func namelessReason(r *http.Request, status int, err error) string {
	switch {
	case status == http.StatusUnauthorized && r.Header["Authorization"] == nil:
		return "the client sent no token"
	case errors.Is(err, guard.ErrPrivate):
		return "the module is private, and not served here"
	case errors.As(err, new(*artifact.PolicyError)):
		return "the policy refuses the version"
	case errors.As(err, new(*artifact.RemovedError)):
		return "the version was removed"
	case status == http.StatusForbidden && errors.As(err, new(*guard.AccessError)):
		return "the client's token lacks the permission for this path"
	case status == http.StatusForbidden && err == nil:
		return "the client lacks a permission for this page, or its version is refused"
	}
	return strings.ToLower(http.StatusText(status)) + "; only the client's response has the details"
}

// Observe runs work for a request that the mirror does not serve itself. The request gets a trace, a
// log line and an entry in the list of requests, and h gets its Server-Timing.
func (m *Mirror) Observe(h http.Header, r *http.Request, work func(context.Context) error) error {
	w := &response{origin: trace.ReadOrigin(r.Header), start: time.Now(), class: classInfo}
	w.request = r
	defer m.traceOf(w).Discard() // in case of a panic
	w.err = work(m.traced(w).Context())

	w.outcome = artifact.OutcomeGone
	if r.Context().Err() == nil {
		w.status, w.beganAt = StatusOf(w.err), time.Now()
		w.outcome = outcomeOf(w.status)
		w.setTiming(h, w.status)
	}
	w.hidePath = w.status/100 == 4 // a refusal may name a module that no log may show

	took := time.Since(w.start)
	m.logRequest(w, r, took, m.endTrace(w, r, took))
	return w.err
}
