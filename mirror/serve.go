package mirror

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/fetch"
	"modmirror/mirror/guard"
)

// ServeHTTP serves the GOPROXY protocol.
func (m *Mirror) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	m.serve(w, r, Options{Repeat: true}, m.serveModule)
}

// bodyWait is the read timeout for an unexpected request body. The HTTP server drains the body
// after the response, so a body that never arrives would keep the connection open.
const bodyWait = time.Second

// abandonBody closes the connection after the response, without waiting for the request's body.
func abandonBody(w http.ResponseWriter) {
	w.Header()["Connection"] = []string{"close"}
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(bodyWait)) // not every writer has deadlines
}

// The size limit and read timeout for request bodies on routes with [Options.Form].
const (
	maxForm  = 4 << 20
	formWait = 30 * time.Second
)

// serve wraps handle with the steps common to all routes: timeouts, authentication, retries, error
// responses and logging. If handle returns an error, it must not have started the response.
func (m *Mirror) serve(out http.ResponseWriter, r *http.Request, o Options,
	handle func(*response, *http.Request) error) {
	start := time.Now()
	w := &response{ResponseWriter: out, quorumLost: m.config.QuorumLost, origin: trace.ReadOrigin(r.Header), start: start}
	w.request = r
	w.stopper = w
	out.Header()[trace.IDHeader] = []string{w.origin.ID}

	if o.Form {
		r.Body = http.MaxBytesReader(out, r.Body, maxForm)
		_ = http.NewResponseController(out).SetReadDeadline(start.Add(formWait)) // not every writer has deadlines
	} else if r.ContentLength != 0 && !o.Upload {
		abandonBody(out)
	}

	m.metrics.inFlight.Inc()
	m.metrics.serving.Add(1)
	defer m.finishRequest(w, r)

	err := checkMethod(r, o)
	if err == nil {
		err = m.handleWithRetries(w, r, o, handle)
	}
	if err == nil {
		return
	}

	w.err = cmp.Or(w.watch.Err(), err)
	// A read timeout also cancels the context, but that client still waits for a response.
	isBadUpload := o.Upload && errors.Is(err, artifact.ErrBadRequest)
	if r.Context().Err() != nil && !isBadUpload {
		w.err = fmt.Errorf("the client is gone: %w", w.err)
		w.outcome = artifact.OutcomeGone
		return
	}
	w.outcome = outcomeOf(StatusOf(w.err))
	m.writeError(w, r, w.origin.ID, w.err)
}

// finishRequest stops watching the request's credential, and reports the request to the metrics,
// the list of requests, the log and the ledger.
func (m *Mirror) finishRequest(w *response, r *http.Request) {
	w.noteCutOff()
	w.watch.End()
	m.metrics.inFlight.Dec()
	m.metrics.serving.Add(-1)

	took := time.Since(w.start)
	c := w.class
	if c.isFromGoCommand() && isFromWarm(r) {
		c = classWarm
	}
	m.metrics.observe(c, w.outcome, w.status, w.sent, took)
	m.metrics.count(c, w, r, took)

	steps := m.endTrace(w, r, took)
	m.logRequest(w, r, took, steps)
	m.recordInLedger(w, r, w.start)
	if m.config.Answered != nil {
		m.config.Answered(r, w.origin.ID, w.class.String(), w.outcome.String(), steps)
	}
}

// handleWithRetries authenticates and handles a request. If o.Repeat is set, it retries after
// transient failures. Each attempt includes the authentication, which can also depend on another
// host.
func (m *Mirror) handleWithRetries(w *response, r *http.Request, o Options,
	handle func(*response, *http.Request) error) error {
	var loop retry.Loop
	if o.Repeat {
		loop = m.config.Retry
	}

	ctx := r.Context()
	if isQueryFromMirror(r) {
		budget, cancel := stall.WithBudget(ctx, m.resolver.BudgetForEdge())
		defer cancel()
		ctx = stall.HideBudgets(budget) // or an edge would get a stored response sooner than other clients
	}

	// The loop cannot record its pauses, because its context has no trace.
	var pause *trace.Span
	defer func() { pause.End() }()
	loop.BeforePause = func(err error, attempts int) {
		pause = m.traceOf(w).BeginAt(trace.Retry, time.Now())
		if count := m.config.Retry.BeforePause; count != nil {
			count(err, attempts)
		}
	}

	return loop.Do(ctx, func(ctx context.Context) error {
		pause.End()
		w.attempts++
		if ctx != w.request.Context() {
			w.request = r.WithContext(ctx)
		}

		err := m.admit(&w.reader, o)
		if err == nil {
			err = handle(w, w.request)
		}
		if w.attempts == 1 {
			w.firstErr = err
		}
		return err
	})
}

func checkMethod(r *http.Request, o Options) error {
	if o.Form && r.Method == http.MethodPost || o.Upload && r.Method == http.MethodPut {
		return nil
	}

	if r.Method != http.MethodGet && r.Method != http.MethodHead {
		return fmt.Errorf("%s: %w, use GET or HEAD", printable.Truncate(r.Method, 20), errMethod)
	}
	if r.ContentLength != 0 {
		return artifact.BadRequest("this server takes no request bodies")
	}
	return nil
}

// admit returns an error if the reader lacks a required login, or the mirror has stopped serving.
func (m *Mirror) admit(rd *reader, o Options) error {
	if !o.NoLogin {
		if err := m.checkLogin(rd); err != nil {
			return err
		}
	}

	if stopped := m.stopErr.Load(); stopped != nil && !o.AfterStop {
		return *stopped
	}
	return nil
}

// needsCommit reports whether a request comes from "modmirror warm" or from another mirror, such as
// an edge. A mirror keeps the bytes permanently, so it must get those that win the commit. Every
// release sends these headers.
func needsCommit(r *http.Request) bool {
	return r.Header[artifact.TaggedHeader] != nil || strings.HasPrefix(r.UserAgent(), "modmirror/")
}

// isQueryFromMirror reports whether another mirror, such as an edge, requests a list, @latest or query.
func isQueryFromMirror(r *http.Request) bool {
	isListing := strings.HasSuffix(r.URL.Path, "/@v/list") || strings.HasSuffix(r.URL.Path, "/@latest")
	return r.Header[artifact.QueryHeader] != nil || isListing && needsCommit(r) && !isFromWarm(r)
}

// isFromWarm reports whether a request comes from "modmirror warm" of any release. Edges and scripts
// also send TaggedHeader, but only for lists and @latest, and without a range.
func isFromWarm(r *http.Request) bool {
	return r.Header[artifact.TaggedHeader] != nil && r.Header["Range"] != nil
}

// serveModule answers a GOPROXY request. It tries the in-memory cache of small artifacts (m.hot)
// first, and otherwise opens or fetches the content.
func (m *Mirror) serveModule(w *response, r *http.Request) error {
	path := r.URL.EscapedPath()

	// This lookup is safe before the access check. Restricted modules are cached under a prefixed
	// key (see hotKey), so it cannot find them.
	if a, ok := m.hot.get(w.hotPath(path)); ok && r.Header[artifact.QueryHeader] == nil {
		w.class, w.zip = a.class, a.zip
		return w.send(&a.answer)
	}

	req, err := artifact.ParseRequest(path)
	if err != nil {
		return err
	}
	req.CachedOnly = req.CachedOnly || artifact.FetchDisabled(r)
	req.OnlyHeld = req.CachedOnly
	req.Tagged = req.Module.Version == "" && r.Header.Get(artifact.TaggedHeader) != ""
	req.Async = !needsCommit(r)
	w.class = classOf(req)

	if err := m.mayRead(&w.reader, req.Module.Path); err != nil {
		// To find a package's module, the go command requests every prefix of the package path. If
		// the client may read only paths below such a prefix, AsAbsent turns the confusing 403 into
		// a 404. That search never requests a go.mod or zip, so those keep the real error.
		if req.Kind == artifact.Mod || req.Kind == artifact.Zip {
			return err
		}
		return m.guard.AsAbsent(r, req.Module.Path, err)
	}

	if w.audience == guard.Readers {
		if a, ok := m.hot.get(hotKey(w.audience, w.hotPath(path))); ok {
			w.zip = a.zip
			return w.send(&a.answer)
		}
	}

	if w.audience != guard.Public {
		req = m.adaptForListers(r, req)
		w.class = classOf(req)
	}

	w.firstHand = w.audience != guard.Public && m.config.Private.IsFirstHand(req.Module.Path)
	c, err := m.open(m.traced(w).Context(), &w.reader, req)
	if err != nil {
		c.Close() // the file may be open even though there is an error
		return m.withStoredVersion(r.Context(), &w.reader, req, err)
	}
	defer c.Close()
	m.noteServed(r.Context(), req, c)

	w.outcome = c.Outcome
	if w.uncompressed && req.Kind == artifact.Zip && !c.Uncommitted {
		return m.sendRepacked(w, req, path, &c)
	}
	if c.answer == nil {
		return m.sendArtifact(w, req, path, &c)
	}

	// Flag a response that omits versions because of an outage, so that "modmirror warm" does not
	// assume that it contains the newest version.
	if m.mayLackNewest(req, c.staleness) {
		w.Header().Set("Modmirror-Outage", "true")
	}
	a := answer{
		body:         c.answer.Body,
		length:       c.answer.Length,
		contentType:  contentTypeOf(req),
		cacheControl: shortCached,
	}
	if c.staleness.IsFromOutage() {
		w.Header().Set(artifact.StaleHeader, "true")
		a.cacheControl = noStore
	}
	return w.send(&a)
}

func contentTypeOf(req artifact.Request) []string {
	switch {
	case req.Kind == artifact.Zip:
		return typeZip
	case req.Kind == artifact.Mod, req.Op == artifact.OpList:
		return typeText
	}
	return typeJSON
}

// sendArtifact sends an info, a go.mod or a zip. If the artifact is small and may be cached, it
// also keeps the response in memory under path, the escaped path of the request.
func (m *Mirror) sendArtifact(w *response, req artifact.Request, path string, c *openResult) error {
	if req.Kind == artifact.Zip {
		w.zip = new(req.Module)
	}
	if c.Uncommitted {
		m.sendUncommitted(w, contentTypeOf(req), c.Artifact)
		return nil
	}

	etag := []string{cmp.Or(c.etag, `"sha256:`+c.Ref.Digest.String()+`"`)}
	cacheControl := immutable
	if !c.cacheable {
		cacheControl = shortCached
	}

	if c.File == nil {
		a := newAnswer(c.Bytes, contentTypeOf(req), cacheControl)
		a.etag = etag

		// A path can be percent-encoded in many ways. Cache only the two forms that clients use, so
		// that copies of one artifact cannot fill the cache.
		if p := req.Path(); c.cacheable && (path == p || path == strings.ReplaceAll(p, "!", "%21")) {
			m.hot.put(hotKey(w.audience, w.hotPath(path)), a, w.class, req.Module, c.epoch)
		}
		return w.send(a)
	}

	setHeaders(w, contentTypeOf(req), cacheControl)["Etag"] = etag
	err := w.serveContent(c.File)
	if err != nil || !w.isTruncated() {
		return err
	}

	w.err, w.outcome = errors.New("the response was cut off: the file cannot be read to its end"), artifact.OutcomeError
	// A short read suggests a damaged blob. Skip repacked zips (c.etag is set), because their cache
	// checks its own files.
	if c.etag == "" {
		m.fetcher.ReportShortRead(c.Ref.Digest)
	}
	return nil
}

// sendUncommitted sends an artifact that is verified but not yet committed. The response must not
// be cached, because a peer may still commit a different file with the same go.sum hash.
func (m *Mirror) sendUncommitted(w *response, contentType []string, a fetch.Artifact) {
	w.Header().Set("Modmirror-Committed", "false")
	if !a.Deferred {
		m.metrics.uncommitted.Inc()
	}
	w.sendUncacheable(contentType, a)
}

// sendUncacheable sends an artifact whose bytes may differ on a later request. The response
// therefore has no ETag, does not support ranges, and must not be cached.
func (w *response) sendUncacheable(contentType []string, a fetch.Artifact) {
	body := io.Reader(bytes.NewReader(a.Bytes))
	if a.File != nil {
		body = a.File
	}

	h := setHeaders(w, contentType, noStore)
	h.Set("Content-Length", strconv.FormatInt(a.Ref.Size, 10))
	w.WriteHeader(http.StatusOK)
	if w.request.Method != http.MethodHead {
		_, _ = io.Copy(w, body) // the client detects truncation from Content-Length
	}
}

// SingleSlashes returns r with repeated slashes in its path collapsed. A reverse proxy that strips
// a prefix often leaves a double slash, as nginx does with "location /go" and "proxy_pass
// http://mirror/;".
func SingleSlashes(r *http.Request) *http.Request {
	if !strings.Contains(r.URL.Path, "//") {
		return r
	}

	r2, u := *r, *r.URL
	u.RawPath = slashes.ReplaceAllString(u.EscapedPath(), "/") // %2F is kept, and rejected later
	u.Path, _ = url.PathUnescape(u.RawPath)                    // EscapedPath is always valid
	r2.URL = &u
	return &r2
}

var slashes = regexp.MustCompile("//+")
