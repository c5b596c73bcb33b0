package upstream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"mime"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/upstream/git"
)

// request describes one GET for a source.
type request struct {
	kind       string       // for metrics: list, latest, query, info, mod, zip, sumdb, index
	path       string       // the path below the source's base, with a leading slash and not percent-encoded
	query      string       // the encoded query of the URL
	limit      int64        // the largest allowed body, in bytes
	rejectHTML bool         // whether to reject a response that is an HTML page
	header     *http.Header // if not nil, receives the header of a successful response
	// isCheck is true if the node tests its source with this request; see [access].
	isCheck bool
	// lastResort is true if no other upstream can take over after a timeout, so the request waits
	// until its context is done.
	lastResort bool

	module module.Version   // Version is set only for .info, go.mod and zip requests
	resume *artifact.Resume // nil unless a broken download may continue
	facts  rangeFacts

	forGo bool       // see [artifact.Question]
	asOf  *time.Time // if not nil, receives the time of the refs that a git source has used
	files *git.Files // if not nil, a git source takes the file from here

	// timeShare is how much of the remaining time this upstream may use, or 0 for no limit. It is
	// ignored if lastResort is set.
	timeShare time.Duration
	// shareEnd is when timeShare runs out.
	shareEnd time.Time
}

// wantsContent reports whether q is for a go.mod or zip, which no search for a package requests.
func (q request) wantsContent() bool { return q.kind == "mod" || q.kind == "zip" }

// response is a successful response whose body is still unread.
type response struct {
	url         string // the requested URL, without secrets
	contentType string
	header      http.Header // nil for a file
	size        int64       // the size of the whole file, or -1
	start       int64       // the position of the body in the file
	body        io.ReadCloser
}

// source is a module proxy, a directory or a set of git repositories.
type source interface {
	// open sends the request. The context must stay valid until the body is closed. Errors wrap an
	// [*Error].
	open(ctx context.Context, q request) (*response, error)
	// hostFor returns the health tracker to which the request's result must be reported, or nil.
	hostFor(q request) *retry.Host
	// health returns the health of the hosts that a module needs; see [List.Health].
	health(modulePath string, waited time.Duration) retry.Health
	// recheck keeps that health current without requests; see [retry.Host.Recheck].
	recheck()
	String() string // the URL without secrets
	close()
}

// doRequest sends a request and passes the body to the callback, which need not read all of it. If
// the callback fails after a read error, doRequest returns the source's [*Error]. Other callback
// errors are wrapped in a *callbackError.
func doRequest(ctx context.Context, src source, m *metrics, req request,
	use func(body io.Reader, size int64) error) (err error) {
	done := m.start(req.kind)
	start, kept := time.Now(), req.resume.Kept()
	var b checkedBody
	defer func() {
		done(b.n, err)
		// The first bytes of a file prove nothing: a failing host may cut every response.
		isContinued := kept > 0 && req.resume.Start > 0
		if isContinued && stall.IsProgress(req.resume.Kept()-kept, time.Since(start)) {
			_ = src.hostFor(req).Note(req.path, nil) // an attempt that brought new bytes is no outage
			return
		}

		err = src.hostFor(req).Note(req.path, err)
		if ctx.Err() != nil && retry.Of(err) != nil && time.Since(start) > retry.DefaultWindow {
			// This attempt alone took longer than the retry window. Record that the source has been
			// failing since the attempt began, and not just since it ended.
			err = retry.MarkSince(err, start)
		}
	}()

	resp, err := src.open(ctx, req)
	if err != nil {
		return err
	}
	defer resp.body.Close()

	from := io.Reader(resp.body)
	if t, _, _ := mime.ParseMediaType(resp.contentType); req.rejectHTML && t == "text/html" {
		r := bufio.NewReaderSize(resp.body, headLen)
		if head, _ := r.Peek(headLen); isPage(req.kind, head) { // a read error will recur on the next Read
			return portalError(src.String(), resp.url, "the response is an HTML page")
		}
		from = r
	}
	if resp.size > req.limit {
		return malformedError(src.String(), resp.url, "the response has %d bytes, more than %d", resp.size, req.limit)
	}

	if req.header != nil {
		*req.header = resp.header
	}
	if req.resume != nil {
		req.resume.Start, req.resume.ETag = resp.start, strongETag(resp.header)
	}

	length := resp.size - resp.start
	b = checkedBody{ctx: ctx, src: from, source: src.String(), url: resp.url, size: length, limit: req.limit}
	err = use(&b, resp.size)
	switch {
	case err == nil:
		return nil
	case b.err != nil && resp.header != nil:
		// Only network reads are worth retrying. A non-nil header means that the response came from
		// the network rather than from a file.
		b.err.brokeWhole = resp.start == 0
		return retry.MarkTransport(b.err)
	case b.err != nil:
		return b.err
	}
	return &callbackError{err}
}

// headLen is the number of leading bytes that isPage examines, as in [http.DetectContentType].
const headLen = 512

// isPage reports whether a response labelled text/html really is a web page, such as a captive
// portal's, judging by its first bytes. The label is not enough: some file servers use it for
// everything, and the go command ignores it.
func isPage(kind string, head []byte) bool {
	head = bytes.TrimSpace(head)
	switch {
	case len(head) == 0:
		return false
	case kind == "sumdb": // tiles are binary and may begin with any byte
		return strings.HasPrefix(http.DetectContentType(head), "text/html")
	case kind == "list":
		return head[0] != 'v'
	}
	return head[0] != '{'
}

// callbackError wraps an error returned by the callback that reads a response.
type callbackError struct{ error }

func (e *callbackError) Unwrap() error { return e.error }

// newSource returns the source for a URL. Its errors omit the URL, which may contain a password.
func newSource(raw string, c Config, n *network) (source, error) {
	u, err := url.Parse(raw)
	if err != nil {
		return nil, errors.New("is not a URL")
	}

	switch {
	case u.Scheme == "file":
		if *u != (url.URL{Scheme: u.Scheme, Path: u.Path, RawPath: u.RawPath}) || u.Path == "" {
			return nil, fmt.Errorf("is a file:// URL with more than a path, such as file:///srv/modules")
		}
		return newDirSource(filepath.FromSlash(u.Path), u.String()), nil
	case u.Scheme != "http" && u.Scheme != "https":
		return nil, errors.New("must be an https://, http:// or file:// URL")
	case u.Hostname() == "":
		return nil, errors.New("has no host")
	case u.RawQuery != "" || u.Fragment != "" || u.ForceQuery:
		return nil, errors.New("has a query or a fragment")
	case u.User != nil && u.Scheme == "http" && !isLoopbackHost(u.Hostname()):
		return nil, fmt.Errorf("has credentials for http://%s, which would send them unencrypted: use https", u.Host)
	}

	if addr, ok := isSelf(u, c.Self); ok {
		return nil, fmt.Errorf("is this mirror itself, which listens at %s", addr)
	}
	return newHTTPSource(u, c, n), nil
}
