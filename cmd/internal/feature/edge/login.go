package edge

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httputil"
	"net/url"
	"time"

	"modmirror/mirror/base/egress"
)

// These limits apply to login requests that are forwarded to the centre.
const (
	maxLoginBody = 4 << 10
	loginTimeout = 45 * time.Second
)

// ForwardLogin proxies a request of modmirror login, logout or whoami to the centre, so that a login
// at the edge's URL sets up the go command for that URL. It sends the client's credential, never the
// edge's token. The browser's part of a login goes directly to the centre.
func (e *Edge) ForwardLogin(w http.ResponseWriter, r *http.Request) {
	deadline := time.Now().Add(loginTimeout)
	_ = http.NewResponseController(w).SetReadDeadline(deadline) // not every writer has deadlines

	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxLoginBody))
	if err != nil {
		http.Error(w, "the body of the request is too large or incomplete", http.StatusBadRequest)
		return
	}

	var login struct{ Admin bool }
	// The error is ignored, because the centre will reject a malformed body.
	_ = json.Unmarshal(body, &login)
	if login.Admin {
		http.Error(w, "an admin token must not pass through this node; run modmirror login "+e.URL+" --admin",
			http.StatusForbidden)
		return
	}

	centre, _ := url.Parse(e.URL) // cannot fail: Open has validated the URL
	proxy := httputil.ReverseProxy{
		Transport: egress.Checked(e.config.Upstream.Transport),
		ErrorLog:  slog.NewLogLogger(e.log.Handler(), slog.LevelDebug),
		Rewrite: func(p *httputil.ProxyRequest) {
			p.SetURL(centre)
			p.Out.Body = io.NopCloser(bytes.NewReader(body))
			p.Out.ContentLength = int64(len(body))
			if len(body) == 0 {
				p.Out.Body = nil
			}
			p.Out.Header = http.Header{
				"Authorization": r.Header["Authorization"],
				"Content-Type":  r.Header["Content-Type"],
			}
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			e.log.Debug("a login cannot be forwarded to the primary mirror", "err", err)
			http.Error(w, "a login needs the primary mirror at "+e.URL+", which does not respond; try again later",
				http.StatusServiceUnavailable)
		},
	}

	ctx, cancel := context.WithDeadline(r.Context(), deadline)
	defer cancel()
	proxy.ServeHTTP(w, r.WithContext(ctx))
}
