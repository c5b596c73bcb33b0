package mirror

import (
	"context"
	"io"
	"net/http"
	"strconv"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Exchange is one request of a client, and the [http.ResponseWriter] for its response. It is for
// routes outside this package that send modules or facts about them. The mirror's log, metrics and
// ledger get the results of its methods.
type Exchange struct {
	*response
	mirror *Mirror
}

// Handle is like [Mirror.Wrap], for a handler that needs an [Exchange].
func (m *Mirror) Handle(o Options, serve func(Exchange, *http.Request) error) http.Handler {
	c := classBad // until the handler opens something
	switch {
	case o.Upload:
		c = classUpload
	case o.Index:
		c = classIndex
	}

	return m.handler(o, c, func(w *response, r *http.Request) error {
		w.hidePath = w.hidePath || o.Upload
		return serve(Exchange{w, m}, m.traced(w))
	})
}

// MayRead returns an error unless the client may read a module path.
func (x Exchange) MayRead(modulePath string) error { return x.mirror.mayRead(&x.reader, modulePath) }

// LogIn returns an error unless the client has a valid credential, which it then watches.
func (x Exchange) LogIn() error { return x.mirror.logIn(&x.reader, "") }

// WatchLogin watches a credential that the handler has checked itself. Its revocation ends the
// exchange, but its expiry does not.
func (x Exchange) WatchLogin() {
	x.dependsOnLogin = true
	x.watch.AllowExpiry()
	x.mirror.watchCredential(&x.reader)
}

// CheckLogin returns an error if the watched credential has become invalid.
func (x Exchange) CheckLogin() error { return x.watch.Check() }

// WhileLoggedIn returns a context that is cancelled when the watched credential becomes invalid.
func (x Exchange) WhileLoggedIn() (context.Context, context.CancelFunc) {
	return x.untilStopped(x.request.Context())
}

// Open is like [Mirror.Get], but counts as the client's request. The handler must have called
// MayRead.
func (x Exchange) Open(req artifact.Request) (*Content, error) {
	req.CachedOnly = artifact.FetchDisabled(x.request)
	x.class, x.opened = classOf(req), &req

	c, err := x.mirror.open(x.request.Context(), &x.reader, req)
	x.outcome = c.Outcome
	if err != nil {
		c.Close() // the file may be open even though there is an error
		return nil, err
	}
	return c.content(), nil
}

// Send writes a response that must not be cached.
func (x Exchange) Send(status int, contentType string, body []byte) {
	newAnswer(body, []string{contentType}, noStore).write(x.response, x.request, status)
}

// SendFile writes a response of size bytes, which may be cached for a minute. It returns the error
// of write, for which it is too late to send an error response.
func (x Exchange) SendFile(contentType string, size int64, write func(io.Writer) error) error {
	setHeaders(x.response, []string{contentType}, shortCached).Set("Content-Length", strconv.FormatInt(size, 10))
	x.WriteHeader(http.StatusOK)

	if x.request.Method != http.MethodHead {
		x.err = write(x.response) // the client detects truncation from Content-Length
	}
	return x.err
}

// CountAsDownload makes the ledger record a successful response as a download of the zip of mv.
func (x Exchange) CountAsDownload(mv module.Version) { x.zip = &mv }
