package upstream

import (
	"context"
	"fmt"
	"io"
	"net/http"
	pathpkg "path"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
)

// Endpoint fetches files relative to a base URL, for example from a checksum database or a feed.
type Endpoint struct {
	src     source
	prefix  string
	metrics *metrics
}

// NewEndpoint returns an Endpoint for an https, http or file URL, which may include credentials.
func NewEndpoint(rawURL string, c Config) (*Endpoint, error) {
	c = c.withDefaults()
	src, err := newPublicSource(withScheme(strings.TrimSpace(rawURL)), c, newNetwork(c, nil))
	if err != nil {
		return nil, fmt.Errorf("the given address %w", err)
	}
	return &Endpoint{src: src, metrics: newMetrics(c.Metrics)}, nil
}

// Close closes idle connections. The Endpoint remains usable.
func (s *Endpoint) Close() { s.src.close() }

// String returns the endpoint's URL without credentials.
func (s *Endpoint) String() string { return strings.TrimSuffix(s.src.String(), "/") + s.prefix }

// Get fetches a path relative to the endpoint, such as "/latest". The caller must not escape the
// path. It is an error if the status is not 200 or the body exceeds limit bytes.
func (s *Endpoint) Get(ctx context.Context, path string, limit int64) (b []byte, err error) {
	return s.get(ctx, request{kind: "sumdb", path: path, limit: limit})
}

// Ask is like [Endpoint.Get], but adds an encoded query string. It also returns the response
// headers, which are nil for a file URL.
func (s *Endpoint) Ask(ctx context.Context, path, query string, limit int64) (b []byte, h http.Header, err error) {
	b, err = s.get(ctx, request{kind: "index", path: path, query: query, limit: limit, header: &h})
	return b, h, err
}

func (s *Endpoint) get(ctx context.Context, q request) (b []byte, err error) {
	full := s.prefix + q.path
	if !strings.HasPrefix(q.path, "/") || pathpkg.Clean(full) != full {
		return nil, fmt.Errorf("%s: malformed path %.100q: %w", s, q.path, artifact.ErrMalformed)
	}

	q.path = full
	q.rejectHTML, q.lastResort = true, true
	err = doRequest(ctx, s.src, s.metrics, q, func(body io.Reader, _ int64) (err error) {
		if q.kind == "index" { // a page is large, and shares the link with the zips of the last one
			body = stall.Reporting(ctx, body)
		}
		b, err = io.ReadAll(body)
		return err
	})
	return b, err
}
