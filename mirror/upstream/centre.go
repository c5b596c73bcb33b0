package upstream

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/credential"
	"modmirror/mirror/base/printable"
	"modmirror/mirror/base/report/trace"
)

// OpenCentre configures an edge to fetch all modules, public and private, from the central mirror
// at rawURL. Each request carries the token that bearer returns.
//
// Responses from the central mirror are treated specially in three ways:
//   - A 403 is a decision about the module, so its full message is passed on to the client.
//   - A 401 rejects the edge's token rather than the client's, so it is reported as an outage.
//   - A 403 or 404 from a load balancer or firewall in front of the mirror is an outage too.
func OpenCentre(rawURL string, bearer func() string, modules *private.List, c Config) (*List, *Router, error) {
	u, err := url.Parse(withScheme(strings.TrimSpace(rawURL)))
	switch {
	case err != nil || u.Scheme != "https" && u.Scheme != "http":
		return nil, nil, errors.New("want a URL such as https://goproxy.example.com")
	case u.User != nil:
		return nil, nil, errors.New("the URL has a user or password; remove them, because the edge's token is its login")
	case u.Scheme == "http" && !isLoopbackHost(u.Hostname()):
		return nil, nil, fmt.Errorf("tokens would go to http://%s unencrypted: use https", u.Host)
	case strings.ContainsAny(rawURL, ",|"):
		return nil, nil, errors.New("want one URL, with a name that reaches all nodes of the primary mirror")
	}

	l, err := Parse(u.String(), c)
	if err != nil {
		return nil, nil, err
	}

	s := l.entries[0].src.source.(*httpSource)
	s.private, s.isPrimary = true, true
	s.addHeaders, s.statusError = addCentreHeaders, centreError
	s.login = func() credential.Login { return credential.Bearer(bearer()) }
	s.backoff, l.entries[0].src.access = nil, nil // the edge learns the state of its token from its polls

	r := NewRouter(l, modules)
	r.allPrivate = l
	return l, r, nil
}

// addCentreHeaders tells the centre what the URL of a request does not show.
func addCentreHeaders(h http.Header, q request) {
	if q.kind == "latest" || q.kind == "list" && !q.forGo {
		h.Set(artifact.TaggedHeader, "true")
	}
	if q.kind == "query" {
		h.Set(artifact.QueryHeader, "true")
	}
}

var errNotCentre = errors.New("this response is not from a modmirror; the primary mirror may be down")

// centreError is like statusError, but for a response from the centre; see [OpenCentre].
func centreError(source, url string, resp *http.Response, body io.Reader, login credential.Login) *Error {
	b, _ := io.ReadAll(io.LimitReader(body, 4<<10)) // a truncated reason is still useful
	e := statusError(source, url, resp, bytes.NewReader(b), login)

	text, hasID := artifact.CutRequestID(string(b))
	hasCode := resp.Header.Get(artifact.CodeHeader) != ""
	isMirror := hasCode || hasID || hasOwnID(resp) && e.Reason != ""
	class := classOf(e.Status)
	if class == artifact.ErrUnavailable {
		return e // an outage, no matter which server reports it
	}

	switch {
	case !isMirror:
		e.class, e.Err = artifact.ErrUnavailable, errNotCentre
	case e.Status == http.StatusUnauthorized:
		e.class, e.Reason = artifact.ErrUnavailable, ""
		e.Err = errors.New("the primary mirror does not accept the token of this edge; tell the edge's operator")
	case class == artifact.ErrPolicy && e.Reason != "" && !login.AppearsIn(text):
		var lines []string
		for line := range strings.Lines(text) {
			lines = append(lines, printable.Text(strings.TrimSpace(line)))
		}
		e.class = artifact.ErrWithheld
		e.verbatim = strings.Join(lines, "\n")
		e.Reason = printable.Truncate(strings.Join(lines, "; "), artifact.MaxReason)
	}

	return e
}

// hasOwnID reports whether a response has a request id other than that of its request, which a load
// balancer may echo.
func hasOwnID(resp *http.Response) bool {
	id := resp.Header.Get(trace.IDHeader)
	isEcho := resp.Request != nil && id == resp.Request.Header.Get(trace.IDHeader)
	return id != "" && !isEcho
}

// Verbatim returns the full message with which the central mirror refused a request, or "" for any
// other error.
func (e *Error) Verbatim() string { return e.verbatim }
