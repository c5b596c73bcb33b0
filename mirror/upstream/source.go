package upstream

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/bounded"
	"modmirror/mirror/base/retry"
)

// request describes one GET for a source.
type request struct {
	kind   string       // for metrics: list, latest, query, info, mod, zip, sumdb, index
	path   string       // the path below the source's base, with a leading slash and not percent-encoded
	query  string       // the encoded query of the URL
	limit  int64        // the largest allowed body, in bytes
	text   bool         // whether to reject a response that is an HTML page
	header *http.Header // if not nil, receives the header of a successful response
	// notFoundBefore is true if earlier upstreams in the list were tried and all responded with
	// "not found".
	notFoundBefore bool
	// lastResort is true if no other upstream can take over after a timeout, so the request waits
	// until its context is done.
	lastResort bool

	module module.Version // Version is set only for .info, go.mod and zip requests

	// share is how much of the remaining time this upstream may use, or 0 for no limit. It is
	// ignored if lastResort is set.
	share time.Duration
	// until is when that time runs out.
	until time.Time
}

// response is a successful response whose body is still unread.
type response struct {
	url         string // the requested URL, without secrets
	contentType string
	header      http.Header // nil for a file
	size        int64       // -1 if unknown
	body        io.ReadCloser
}

// source is a module proxy, a directory or a set of git repositories.
type source interface {
	// open sends the request. The context must stay valid until the body is closed. Errors wrap an
	// [*Error].
	open(ctx context.Context, q request) (*response, error)
	// hostFor returns the health tracker to which the request's result must be reported, or nil.
	hostFor(q request) *retry.Host
	// silentSince returns when the source stopped answering module requests, or the zero time.
	silentSince() time.Time
	String() string // the URL without secrets
	close()
}

// ask sends a request and passes the body to the callback, which need not read all of it. If the
// callback fails after a read error, ask returns the source's [*Error]. Other callback errors are
// wrapped in a *useError.
func ask(ctx context.Context, src source, m *metrics, q request,
	use func(body io.Reader, size int64) error) (err error) {
	done := m.start(q.kind)
	start := time.Now()
	var b body
	defer func() {
		done(b.n, err)
		err = src.hostFor(q).Note(q.path, err)
		if ctx.Err() != nil && retry.Of(err) != nil && time.Since(start) > retry.DefaultWindow {
			// This attempt alone took longer than the retry window, so date the failure from its
			// start.
			err = retry.MarkSince(err, start)
		}
	}()

	a, err := src.open(ctx, q)
	if err != nil {
		return err
	}
	defer a.body.Close()

	from := io.Reader(a.body)
	if t, _, _ := mime.ParseMediaType(a.contentType); q.text && t == "text/html" {
		r := bufio.NewReaderSize(a.body, headLen)
		if head, _ := r.Peek(headLen); isPage(q.kind, head) { // a read error will recur on the next Read
			return portalError(src.String(), a.url, "the answer is an HTML page")
		}
		from = r
	}
	if a.size > q.limit {
		return malformedError(src.String(), a.url, "the answer has %d bytes, more than %d", a.size, q.limit)
	}

	if q.header != nil {
		*q.header = a.header
	}
	b = body{ctx: ctx, src: from, source: src.String(), url: a.url, size: a.size, limit: q.limit}
	err = use(&b, a.size)
	switch {
	case err == nil:
		return nil
	case b.err != nil && a.header != nil:
		// A failed read may be retried if it was from the network. Only such responses have a header.
		return retry.MarkTransport(b.err)
	case b.err != nil:
		return b.err
	}
	return &useError{err}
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

// useError wraps an error of the callback that reads a response.
type useError struct{ error }

func (e *useError) Unwrap() error { return e.error }

// body enforces the size limits of a response. It keeps the first error, so that ask can tell a
// failed read from a failure of the callback.
type body struct {
	ctx         context.Context
	src         io.Reader
	source, url string
	size, limit int64 // the declared size (or -1), and the largest allowed one
	n           int64 // bytes read so far
	err         *Error
}

// Read reads from the body. Every error but io.EOF is an *Error.
func (b *body) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.src.Read(p)
	b.n += int64(n)

	switch {
	case b.n > b.limit:
		b.err = malformedError(b.source, b.url, "the answer has more than %d bytes", b.limit)
	case b.size >= 0 && b.n > b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the answer has more than the %d bytes it declares", b.size))
	case err == io.EOF && b.size >= 0 && b.n < b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the answer ends after %d of %d bytes: %w", b.n, b.size, io.ErrUnexpectedEOF))
	case err != nil && err != io.EOF:
		b.err = transportError(b.ctx, b.source, b.url, fmt.Errorf("after %d bytes: %w", b.n, err))
	default:
		return n, err
	}
	return 0, b.err
}

// newSource returns the source for a URL. Its errors omit the URL, which may have a password.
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
		return &dirSource{dir: filepath.FromSlash(u.Path), name: u.String()}, nil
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

// dirSource is a GOPROXY tree in a directory. Each request opens it anew, because it may be
// remounted.
type dirSource struct {
	dir, name  string
	needsFiles bool // treat an empty directory as an unmounted volume
}

func (f *dirSource) String() string            { return f.name }
func (*dirSource) hostFor(request) *retry.Host { return nil }
func (*dirSource) silentSince() time.Time      { return time.Time{} }
func (*dirSource) close()                      {}

func (f *dirSource) open(ctx context.Context, q request) (*response, error) {
	name := strings.TrimSuffix(f.name, "/") + q.path
	if ctx.Err() != nil {
		return nil, transportError(ctx, f.name, name, ctx.Err())
	}

	root, err := os.OpenRoot(f.dir)
	if err != nil {
		// A missing directory does not prove that a module is missing.
		return nil, transportError(ctx, f.name, name, err)
	}
	defer root.Close()

	rel := filepath.FromSlash(strings.TrimPrefix(q.path, "/"))
	info, err := root.Stat(rel)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG) {
		if f.needsFiles && isEmpty(root) {
			err = fmt.Errorf("%s is empty: mount it, or put the modules there", f.dir)
			return nil, transportError(ctx, f.name, name, err)
		}
		return nil, &Error{Source: f.name, URL: name, Status: http.StatusNotFound}
	}
	if err != nil {
		return nil, transportError(ctx, f.name, name, err)
	}
	if !info.Mode().IsRegular() {
		return nil, malformedError(f.name, name, "is not a regular file")
	}

	file, err := root.Open(rel)
	if err != nil {
		return nil, transportError(ctx, f.name, name, err)
	}
	if info, err = file.Stat(); err != nil {
		file.Close()
		return nil, transportError(ctx, f.name, name, err)
	}
	return &response{url: name, size: info.Size(), body: file}, nil
}

func isEmpty(root *os.Root) bool {
	d, err := root.Open(".")
	if err != nil {
		return false
	}

	defer d.Close()
	_, err = d.Readdirnames(1)
	return err == io.EOF
}

// idleBody fails if a read stalls, or if the rate falls below minRate. The time
// between reads does not count.
type idleBody struct {
	io.ReadCloser
	watch *bounded.Watchdog // cancels ctx when a read stalls
	ctx   context.Context
	done  func()

	waited time.Duration // time spent blocked in Read since the last rate check
	n      int           // bytes read since the last rate check
}

func (b *idleBody) Read(p []byte) (int, error) {
	begin := time.Now()
	n, err := b.watch.Read(b.ReadCloser, p)
	if err != nil && err != io.EOF && b.ctx.Err() != nil {
		err = context.Cause(b.ctx)
	}
	if err == nil {
		err = b.checkRate(n, time.Since(begin))
	}
	return n, err
}

// checkRate records a read and fails if the transfer is too slow. A server that trickles data ties
// up a request slot just like one that sends nothing.
func (b *idleBody) checkRate(n int, took time.Duration) error {
	b.n += n
	b.waited += took
	if b.waited < rateTime {
		return nil
	}

	if float64(b.n) < minRate*b.waited.Seconds() {
		return fmt.Errorf("too slow: %d bytes in %v: %w", b.n, b.waited.Round(time.Second), context.DeadlineExceeded)
	}
	b.n, b.waited = 0, 0
	return nil
}

func (b *idleBody) Close() error {
	b.watch.Stop()
	err := b.ReadCloser.Close()
	b.done()
	return err
}
