package upstream

import (
	"context"
	"fmt"
	"io"
	"net/http"
	pathpkg "path"
	"strings"

	"modmirror/mirror/artifact"
)

// Endpoint is a base URL whose paths can be fetched, such as that of a checksum database or a feed.
type Endpoint struct {
	src     source
	prefix  string
	metrics *metrics
}

// NewEndpoint returns the site at a base URL of scheme https, http or file, with optional credentials.
func NewEndpoint(rawURL string, c Config) (*Endpoint, error) {
	c = c.withDefaults()
	src, err := newSource(withScheme(strings.TrimSpace(rawURL)), c, newNetwork(c, nil))
	if err != nil {
		return nil, fmt.Errorf("the given address %w", err)
	}
	return &Endpoint{src: src, metrics: newMetrics(c.Metrics)}, nil
}

// Close closes the idle connections. The site stays usable.
func (s *Endpoint) Close() { s.src.close() }

// String returns the site's URL without credentials.
func (s *Endpoint) String() string { return strings.TrimSuffix(s.src.String(), "/") + s.prefix }

// Get returns the body of a path below the site, such as "/latest", of at most limit bytes. The
// path is not escaped. Any status but 200 is an error.
func (s *Endpoint) Get(ctx context.Context, path string, limit int64) (b []byte, err error) {
	return s.get(ctx, request{kind: "sumdb", path: path, limit: limit})
}

// Ask is Get with an encoded URL query. It also returns the response header, which is nil for a
// file.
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
	q.text, q.lastResort = true, true
	err = ask(ctx, s.src, s.metrics, q, func(body io.Reader, _ int64) (err error) {
		b, err = io.ReadAll(body)
		return err
	})
	return b, err
}
