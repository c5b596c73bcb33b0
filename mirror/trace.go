package mirror

import (
	"cmp"
	"context"
	"net/http"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

// A request gets its trace when it may have to wait, so that a hit in the hot cache needs none.

// traceOf returns the trace of a request, which it creates if necessary.
func (m *Mirror) traceOf(w *response) *requests.Request {
	if w.trace == nil {
		w.trace = m.config.Requests.Begin(w.origin, requests.Arrival{
			HTTP:    w.request,
			Start:   w.start,
			Address: fairshare.Client(w.request.Context()),
			Path:    m.shownPath(w, w.request),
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
	case w.status >= http.StatusBadRequest:
		return w.status != http.StatusNotFound
	case w.status == 0 && needsCommit(w.request):
		return false // an edge sends duplicates of a slow request, and cancels those that lose
	}
	return w.err != nil && !w.mayStayOpen()
}

// NoteError records the cause of an error response that another package's handler sends.
func (w *response) NoteError(err error) { w.err = err }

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
	if !hasWaited && !hasFailed && !isSampled && took < requests.Slow {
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
		cause := m.shownError(w, r, cmp.Or(w.err, w.firstErr)) // the first error explains the retries of a success
		t.End(m.shownPath(w, r), requests.Result{Status: w.status, Failed: hasFailed, Err: cause})
	}
	return t.Steps(w.start.Add(took))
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
