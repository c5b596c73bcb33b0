package upkeep

import (
	"context"
	"io"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
)

// Upstream wraps up, so that each download of a zip reserves its space in the cache first.
func (c *EdgeCache) Upstream(up gate.Upstream) gate.Upstream {
	return edgeUpstream{Upstream: up, cache: c}
}

// edgeUpstream is an upstream whose zip downloads stay within the size limit of an edge's cache.
type edgeUpstream struct {
	gate.Upstream
	cache *EdgeCache
}

func (u edgeUpstream) Open(m module.Version) artifact.Revision {
	return edgeRevision{Revision: u.Upstream.Open(m), cache: u.cache}
}

type edgeRevision struct {
	artifact.Revision
	cache *EdgeCache
}

func (r edgeRevision) Fetch(ctx context.Context, k artifact.Kind, resume *artifact.Resume,
	accept artifact.AcceptFunc) error {
	if k != artifact.Zip {
		return r.Revision.Fetch(ctx, k, resume, accept)
	}
	return r.Revision.Fetch(ctx, k, resume, func(body io.Reader, size int64, source string) error {
		return r.cache.Download(ctx, body, size, func(body io.Reader) error { return accept(body, size, source) })
	})
}
