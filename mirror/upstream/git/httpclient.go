package git

import (
	"bytes"
	"context"
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/base/egress"
)

// protocol is a version of git's wire protocol.
type protocol int

const (
	protocol0 protocol = 0
	protocol2 protocol = 2
)

// httpClient sends the requests of one listing (listhttp.go) or fetch (relay.go) on the kept
// connection. It follows no redirect.
type httpClient struct {
	remote *remote
	call   call
	via    http.RoundTripper
}

func (r *remote) newHTTPClient(ctx context.Context, c call) (*httpClient, error) {
	u, err := url.Parse(c.url)
	if err != nil {
		return nil, err
	}
	return &httpClient{remote: r, call: c, via: egress.Checked(r.source.Transport(ctx, u))}, nil
}

// newRequest returns the request for a command, or git's first request if that is nil. It also returns
// the media type of the response.
func (c *httpClient) newRequest(ctx context.Context, version protocol,
	command []byte) (_ *http.Request, wantType string, _ error) {
	method, path, wantType := http.MethodGet, infoRefsPath, "application/x-git-upload-pack-advertisement"
	if command != nil {
		method, path, wantType = http.MethodPost, "/git-upload-pack", "application/x-git-upload-pack-result"
	}
	req, err := http.NewRequestWithContext(ctx, method, strings.TrimRight(c.call.url, "/")+path, bytes.NewReader(command))
	if err != nil {
		return nil, "", err
	}

	req.Header = http.Header{
		"User-Agent":      {c.remote.source.login.userAgent},
		"Accept":          {"*/*"},
		"Accept-Encoding": {"gzip"},
		"Cache-Control":   {"no-cache"},
		"Pragma":          {"no-cache"},
	}
	if version == protocol2 {
		req.Header.Set("Git-Protocol", "version=2")
	}
	if command != nil {
		req.Header.Set("Content-Type", "application/x-git-upload-pack-request")
		req.Header.Set("Accept", wantType)
		req.Header["Idempotency-Key"] = nil // package http may repeat it if the host has just closed the connection
	}
	if header := c.call.login.ForGit(); header != "" {
		req.Header.Set("Authorization", header)
	}
	return req, wantType, nil
}
