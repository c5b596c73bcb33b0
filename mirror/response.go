package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

// These header values are shared by all responses and must not be modified.
var (
	typeText    = []string{"text/plain; charset=utf-8"}
	typeJSON    = []string{"application/json"}
	typeZip     = []string{"application/zip"}
	typeBinary  = []string{"application/octet-stream"}
	nosniff     = []string{"nosniff"}
	immutable   = []string{"public, max-age=31536000, immutable"}
	shortCached = []string{"public, max-age=60"}
	noStore     = []string{"no-store"}
	varyLogin   = []string{"Authorization"}
)

// response wraps an [http.ResponseWriter] and holds the state of one request. It counts the bytes
// sent, without preventing the use of sendfile.
type response struct {
	http.ResponseWriter
	reader

	quorumLost func() time.Time // see [Config.QuorumLost]
	attempts   int              // how often the handler has run
	firstErr   error            // the error of the first attempt
	writeErr   error            // why a write to the client has failed
	beganAt    time.Time        // when the header was written

	origin          trace.Origin
	start           time.Time
	trace           *requests.Request // nil before [Mirror.traceOf]
	isSendingTraced bool

	// These fields are reported in the log, the metrics and the ledger.
	status  int // 0 until the header is written
	sent    int64
	class   class
	outcome artifact.Outcome
	err     error
	zip     *module.Version   // the version whose zip is sent
	opened  *artifact.Request // the last request of [Exchange.Open], if any

	// firstHand is true if the module comes from git or from uploads. Its lists, queries and 404s
	// must not be cached, because its authors can change them at any time.
	firstHand          bool
	inServeContent     bool // http.ServeContent is running
	preconditionFailed bool // whether http.ServeContent found that a precondition failed

	sending atomic.Bool                        // whether a 2xx response has been started
	cancel  atomic.Pointer[context.CancelFunc] // see untilStopped
}

// answer is an in-memory response body, together with its headers.
type answer struct {
	body                              []byte
	contentType, cacheControl, length []string
	etag                              []string // nil unless the body is an artifact
}

func newAnswer(body []byte, contentType, cacheControl []string) *answer {
	return &answer{
		body:         body,
		contentType:  contentType,
		cacheControl: cacheControl,
		length:       []string{strconv.Itoa(len(body))},
	}
}

func setHeaders(w http.ResponseWriter, contentType, cacheControl []string) http.Header {
	h := w.Header()
	h["Content-Type"] = contentType
	h["X-Content-Type-Options"] = nosniff
	h["Cache-Control"] = cacheControl
	return h
}

// write sends the response with the given status. It ignores range and conditional headers.
func (a *answer) write(w http.ResponseWriter, r *http.Request, status int) {
	setHeaders(w, a.contentType, a.cacheControl)["Content-Length"] = a.length
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(a.body) // the client detects truncation from Content-Length
	}
}

// send writes an in-memory response. Range requests are supported only if the response has an ETag.
// If send returns an error, nothing was written.
func (w *response) send(a *answer) error {
	if a.etag != nil {
		w.Header()["Etag"] = a.etag
		if hasRangeOrCondition(w.request.Header) {
			setHeaders(w, a.contentType, a.cacheControl)
			return w.serveContent(bytes.NewReader(a.body))
		}
	}

	a.write(w, w.request, http.StatusOK)
	return nil
}

func hasRangeOrCondition(h http.Header) bool {
	return h["Range"] != nil || h["If-None-Match"] != nil || h["If-Match"] != nil || h["If-Range"] != nil
}

// serveContent is like [http.ServeContent], but if a precondition fails, it writes nothing and
// returns an error.
func (w *response) serveContent(content io.ReadSeeker) error {
	w.inServeContent = true
	http.ServeContent(w, w.request, "", time.Time{}, content)
	w.inServeContent = false

	if w.preconditionFailed {
		w.Header().Del("Etag") // otherwise caches could mistake the error for the artifact
		return errPrecondition
	}
	return nil
}

// isTruncated reports whether the content had fewer readable bytes than the header announced.
func (w *response) isTruncated() bool {
	if w.writeErr != nil || w.request.Context().Err() != nil {
		return false
	}
	if w.request.Method == http.MethodHead || w.status != http.StatusOK && w.status != http.StatusPartialContent {
		return false
	}

	n, err := strconv.ParseInt(w.Header().Get("Content-Length"), 10, 64)
	return err == nil && w.sent < n
}

// noteCutOff sets the error and the outcome of a successful response that the client did not get in
// full. Its status is already sent, and does not show that.
func (w *response) noteCutOff() {
	if w.writeErr == nil || !w.sending.Load() {
		return
	}

	cause, outcome := w.writeErr, artifact.OutcomeGone
	if err := w.watch.Err(); err != nil {
		cause, outcome = err, artifact.OutcomeRefused
	}
	w.err, w.outcome = fmt.Errorf("the response was cut off: %w", cause), outcome
}

// Stop implements [guard.Stopper]. If the response has not started yet, the connection stays
// usable, so that a 401 can be sent.
func (w *response) Stop() {
	if cancel := w.cancel.Load(); cancel != nil {
		(*cancel)()
	}
	if w.sending.Load() {
		// A deadline in the past aborts a blocked write. Not every writer has deadlines.
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(-time.Second))
	}
}

// untilStopped returns a context that is cancelled when the request's credential becomes invalid.
func (w *response) untilStopped(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	w.cancel.Store(&cancel)
	return ctx, cancel
}

func (w *response) WriteHeader(status int) {
	if w.inServeContent && status == http.StatusPreconditionFailed {
		w.preconditionFailed = true
		return
	}

	// Another node may well succeed where one without a quorum fails. Load balancers retry a 503,
	// but most of them pass a 504 on.
	isOutage := status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
	if isOutage && !w.quorumLost().IsZero() {
		status = http.StatusServiceUnavailable
		w.Header().Set("Modmirror-Quorum", "false")
	}

	if w.status == 0 && status >= http.StatusOK {
		w.begin(status)
	}
	w.ResponseWriter.WriteHeader(status)
}

// begin records the status and adjusts the caching headers just before they are sent. In
// particular, it keeps responses that depend on a login out of shared caches.
func (w *response) begin(status int) {
	w.status, w.beganAt = status, time.Now()
	w.sending.Store(status < http.StatusMultipleChoices)
	w.setTiming(w.Header(), status)

	isAboutVersions := w.class == classList || w.class == classLatest || w.class == classQuery
	isMutable := isAboutVersions || status == http.StatusNotFound
	mayHaveNotes := w.class == classList && w.request.Header[artifact.NotesHeader] != nil // not for other clients
	if w.firstHand && isMutable || mayHaveNotes {
		w.Header()["Cache-Control"] = noStore
	}
	if !w.dependsOnLogin {
		return
	}

	h := w.Header()
	old := h["Cache-Control"]
	switch {
	case len(old) == 0:
		h["Cache-Control"] = []string{"private"}
	case !strings.Contains(old[0], "no-store"):
		h["Cache-Control"] = []string{"private, " + strings.TrimPrefix(old[0], "public, ")}
	}

	if h["Vary"] == nil {
		h["Vary"] = varyLogin
	} else {
		h.Add("Vary", varyLogin[0])
	}
}

// beforeWrite aborts a successful response if the request's credential is no longer valid.
func (w *response) beforeWrite() error {
	if w.status == 0 {
		w.begin(http.StatusOK)
	}

	err := w.watch.Err()
	if err != nil || w.class == classEvents {
		// The node may have caught up since the last check. An event stream revalidates the
		// credential before every write.
		err = w.watch.Check()
	}
	if err == nil || !w.sending.Load() {
		return nil
	}

	w.Stop()
	w.writeErr = err
	return err
}

func (w *response) Write(p []byte) (n int, err error) {
	if err := w.beforeWrite(); err != nil {
		return 0, err
	}

	if len(p) > httpBuffer {
		n, err = writeGathered(w.request, w.ResponseWriter, p)
	} else {
		n, err = w.ResponseWriter.Write(p)
	}
	w.sent += int64(n)
	if err != nil && !errors.Is(err, http.ErrBodyNotAllowed) {
		w.writeErr = err
	}
	return n, err
}

// ReadFrom forwards to the underlying writer's ReadFrom, so that io.Copy can use sendfile.
func (w *response) ReadFrom(src io.Reader) (n int64, err error) {
	if err := w.beforeWrite(); err != nil {
		return 0, err
	}

	w.beginSending() // a slow download is listed while it runs
	if to, ok := w.ResponseWriter.(io.ReaderFrom); ok {
		n, err = to.ReadFrom(src)
	} else {
		n, err = copyBody(w.ResponseWriter, src)
	}
	w.sent += n
	if err != nil && !isReadError(err) {
		w.writeErr = err
	}
	return n, err
}

// isReadError reports whether a copy failed while reading the file rather than while writing to the
// client. With sendfile, only the errno distinguishes the two.
func isReadError(err error) bool {
	if number, ok := errors.AsType[syscall.Errno](err); ok {
		switch number {
		case syscall.EPIPE, syscall.ECONNRESET, syscall.ETIMEDOUT, syscall.EHOSTUNREACH, syscall.ENETUNREACH:
			return false
		}
		return true
	}
	_, ok := errors.AsType[*fs.PathError](err)
	return ok
}

// Unwrap lets http.ResponseController find the connection.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }
