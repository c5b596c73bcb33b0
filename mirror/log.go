package mirror

import (
	"errors"
	"log/slog"
	"net/http"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/stall"
)

// Ledger records the downloads and refusals of clients. Its methods must not block.
type Ledger interface {
	// Fetched is called after a client has downloaded all or part of a zip.
	Fetched(r *http.Request, m module.Version, at time.Time)
	// Refused is called after a 403.
	Refused(r *http.Request, err error, at time.Time)
	// Missed is called after an offline mirror has responded with a 404.
	Missed(r *http.Request, m module.Version, need Need, at time.Time)
}

// recordInLedger records an answered request. A 304 counts as a download, because it shows that the
// client has the zip.
func (m *Mirror) recordInLedger(w *response, r *http.Request, at time.Time) {
	if m.config.Ledger == nil || w.class == classUpload {
		return
	}

	succeeded := w.status != 0 && w.status < http.StatusBadRequest
	switch {
	case w.status == http.StatusForbidden:
		m.config.Ledger.Refused(r, w.err, at)
	case w.status == http.StatusNotFound && m.resolver.IsOffline():
		m.recordMiss(w, r, at)
	case w.status == http.StatusPartialContent && r.Header.Get("Range") == "bytes=0-0":
		// Do not record this as a download. "modmirror warm" requests only the first byte, which is
		// the same in every zip.
	case w.zip != nil && succeeded && r.Method == http.MethodGet:
		m.config.Ledger.Fetched(r, *w.zip, at)
	}
}

// isProbe reports whether r is a readiness probe. Load balancers send several a second.
func isProbe(r *http.Request) bool { return r.URL.Path == "/readyz" }

// logRequest logs failures, refusals, rejected tokens and slow requests at Info, and other requests
// at Debug.
func (m *Mirror) logRequest(w *response, r *http.Request, took time.Duration, steps []trace.Step) {
	isRejected := isRejectedToken(r, w.err)
	isSlow := took > requests.VerySlow && (!w.mayStayOpen() || errors.As(w.writeErr, new(*stall.Error)))

	level, omitted := slog.LevelDebug, int64(0)
	switch {
	case w.status >= http.StatusInternalServerError && !isProbe(r), w.status == http.StatusForbidden:
		level = slog.LevelInfo
	case isRejected:
		level, omitted = m.rejectedLines.take(r)
	case isSlow:
		level, omitted = m.slowLines.take(r)
	}
	if !m.config.Log.Enabled(r.Context(), level) {
		return
	}

	attrs := []slog.Attr{
		slog.String("id", w.origin.ID), slog.String("method", printable.Truncate(r.Method, 20)),
		slog.String("path", m.shownPath(w, r)),
		slog.Int("status", w.status), slog.String("class", w.class.String()), slog.String("outcome", w.outcome.String()),
		slog.Int64("bytes", w.sent), slog.Duration("took", took), slog.String("err", m.shownError(w, r, w.err)),
	}
	if isRejected || isSlow {
		attrs = append(attrs, slog.String("from", fairshare.Client(r.Context())))
	}
	if isSlow {
		attrs = append(attrs, requests.LogAttrs(steps)...)
	}
	if isSlow && w.attempts > 1 {
		attrs = append(attrs, slog.Int("attempts", w.attempts), slog.String("cause", m.shownError(w, r, w.firstErr)))
	}
	if omitted > 0 {
		attrs = append(attrs, slog.Int64("omitted", omitted))
	}
	m.config.Log.LogAttrs(r.Context(), level, "request", attrs...)
}

func logText(err error) string {
	if err == nil {
		return ""
	}
	return printable.Truncate(nameModuleOnce(artifact.FullText(err)), 2<<10)
}

// isRejectedToken reports whether a request has failed because of its credential. A request without
// one does not count: with GOAUTH, the go command sends its token only after a 401.
func isRejectedToken(r *http.Request, err error) bool {
	return errors.Is(err, artifact.ErrLogin) && r.Header["Authorization"] != nil
}

// whyRejected explains a rejected token without naming the requested module.
func whyRejected(err error) string {
	var expired interface {
		error
		Expired()
	}
	if errors.As(err, &expired) {
		return logText(expired) // it names the token
	}
	return "the token is unknown, revoked or invalid"
}

// lineLimit bounds the rate of one kind of log line. Each client address has a lower limit of its
// own, so that one broken job cannot hide the others.
type lineLimit struct {
	perClient, total *fairshare.Attempts
	omitted          atomic.Int64
}

func newLineLimit() *lineLimit {
	return &lineLimit{
		perClient: fairshare.NewAttempts(50, time.Second),
		total:     fairshare.NewAttempts(200, time.Second/5),
	}
}

// take returns Debug if the line about r exceeds the limit. Otherwise it returns Info, and the number
// of lines that have exceeded the limit since the last such line.
func (l *lineLimit) take(r *http.Request) (level slog.Level, omitted int64) {
	now := time.Now()
	_, ok := l.perClient.Take(fairshare.Client(r.Context()), now)
	if ok {
		_, ok = l.total.Take("", now)
	}

	if !ok {
		l.omitted.Add(1)
		return slog.LevelDebug, 0
	}
	return slog.LevelInfo, l.omitted.Swap(0)
}
