package mirror

import (
	"crypto/rand"
	"log/slog"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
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

// logRequest logs failures and refusals at Info, and other requests at Debug.
func (m *Mirror) logRequest(w *response, r *http.Request, took time.Duration) {
	level := slog.LevelDebug
	isProbe := r.URL.Path == "/readyz" // load balancers send several a second
	if w.status >= http.StatusInternalServerError && !isProbe || w.status == http.StatusForbidden {
		level = slog.LevelInfo
	}
	if !m.config.Log.Enabled(r.Context(), level) {
		return
	}

	path := printable.Truncate(r.URL.Path, 512)
	reason := ""
	if w.err != nil {
		reason = printable.Truncate(w.err.Error(), 2<<10)
	}
	// A malformed path may also contain the name of a private module, if any are configured.
	if w.hidePath || w.class == classBad && !m.config.Private.IsEmpty() {
		path = "(private)"
		reason = ""
	}

	m.config.Log.LogAttrs(r.Context(), level, "request", slog.String("id", w.id),
		slog.String("method", printable.Truncate(r.Method, 20)), slog.String("path", path), slog.Int("status", w.status),
		slog.String("class", w.class.String()), slog.String("outcome", w.outcome.String()),
		slog.Int64("bytes", w.sent), slog.Duration("took", took), slog.String("err", reason))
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
