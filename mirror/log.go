package mirror

import (
	"crypto/rand"
	"errors"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/printable"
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

// slowRequest is the duration above which a request is logged at Info.
const slowRequest = 10 * time.Second

// logRequest logs failures, refusals, rejected tokens and slow requests at Info, and other requests
// at Debug.
func (m *Mirror) logRequest(w *response, r *http.Request, took time.Duration) {
	isProbe := r.URL.Path == "/readyz" // load balancers send several a second
	isRejected := isRejectedToken(r, w.err)
	mayStayOpen := w.class == classPage || w.class == classIndex || w.class == classEvents
	isSlow := took > slowRequest && (!mayStayOpen || errors.As(w.writeErr, new(*stall.Error)))

	level, omitted := slog.LevelDebug, int64(0)
	switch {
	case w.status >= http.StatusInternalServerError && !isProbe, w.status == http.StatusForbidden:
		level = slog.LevelInfo
	case isRejected:
		level, omitted = m.rejectedLines.take(r)
	case isSlow:
		level, omitted = m.slowLines.take(r)
	}
	if !m.config.Log.Enabled(r.Context(), level) {
		return
	}

	path := printable.Truncate(r.URL.Path, 512)
	reason, firstReason := logText(w.err), logText(w.firstErr)
	// A malformed path may also contain the name of a private module, if any are configured.
	if w.hidePath || w.class == classBad && !m.config.Private.IsEmpty() {
		path = "(private)"
		reason, firstReason = "", ""
		if isRejected {
			reason = whyRejected(w.err)
		}
	}

	attrs := []slog.Attr{
		slog.String("id", w.id), slog.String("method", printable.Truncate(r.Method, 20)), slog.String("path", path),
		slog.Int("status", w.status), slog.String("class", w.class.String()), slog.String("outcome", w.outcome.String()),
		slog.Int64("bytes", w.sent), slog.Duration("took", took), slog.String("err", reason),
	}
	if isRejected || isSlow {
		attrs = append(attrs, slog.String("from", fairshare.Client(r.Context())))
	}
	if isSlow {
		attrs = append(attrs, slog.String("waited", w.waitedFor(took)))
	}
	if isSlow && w.attempts > 1 {
		attrs = append(attrs, slog.Int("attempts", w.attempts), slog.String("cause", firstReason))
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
	return printable.Truncate(nameModuleOnce(err.Error()), 2<<10)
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

// waitedFor names the step that took most of the time of a request that has just ended.
func (w *response) waitedFor(took time.Duration) string {
	switch {
	case w.status != 0 && time.Since(w.beganAt) > took/2:
		return "the transfer to the client"
	case w.attempts > 1:
		return "retries"
	case w.class == classBad:
		return "the check of the token"
	case w.class == classUpload:
		return "the upload and its commit"
	case w.class == classSumDB:
		return "the checksum database"
	case w.outcome == artifact.OutcomeHit, w.outcome == artifact.OutcomeRefused:
		return "stored data, or the checks of token and policy"
	case w.class == classList, w.class == classLatest, w.class == classQuery, w.outcome == artifact.OutcomeMiss:
		return "the upstream or git host"
	}
	return "the fetch from the upstream or git host, with its verification and commit"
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

// requestIDs generates request ids from a random per-process prefix and a counter.
type requestIDs struct {
	prefix string
	next   atomic.Uint64
}

func newRequestIDs() *requestIDs { return &requestIDs{prefix: rand.Text()[:10] + "-"} }

// forRequest returns the request's X-Request-Id header if it is safe to log, and otherwise a new
// id.
func (s *requestIDs) forRequest(r *http.Request) string {
	if v := r.Header["X-Request-Id"]; len(v) == 1 && isValidID(v[0]) {
		return v[0]
	}

	var buf [32]byte
	b := append(buf[:0], s.prefix...)
	return string(strconv.AppendUint(b, s.next.Add(1), 10))
}

// isValidID reports whether s consists of 1 to 64 letters, digits, dots, dashes and underscores.
func isValidID(s string) bool {
	const valid = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
	return s != "" && len(s) <= 64 && strings.TrimLeft(s, valid) == ""
}
