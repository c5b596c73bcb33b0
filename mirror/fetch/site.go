package fetch

import (
	"context"
	"errors"
	"io"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/gate"
	"modmirror/mirror/store/upkeep"
)

// SiteConfig configures a node at a remote site, which fetches only from a central mirror and
// applies that mirror's rules. All other nodes use the zero value.
type SiteConfig struct {
	// Sums gets the go.sum hashes of a private version from the centre.
	Sums gate.Sums
	// EdgeCache limits the disk space that zips may use. If it is nil, the node keeps all zips.
	EdgeCache *upkeep.EdgeCache

	// ForgetZip removes the zip from a version's manifest, so that a different copy can be
	// published. If it is nil, a published zip is never replaced.
	ForgetZip func(context.Context, module.Version) error
}

// ingestOrReplace is like [gate.Gate.Ingest], but lets an edge replace a zip that it has evicted.
// The centre may by now have different bytes with the same sum, for example after a restore.
func (f *Fetcher) ingestOrReplace(ctx context.Context, current artifact.Manifest, k artifact.Kind, id string,
	pace gate.Pacer) (artifact.Manifest, []byte, error) {
	man, b, err := f.gate.Ingest(ctx, current, k, id, pace)
	if !errors.Is(err, gate.ErrOtherBytes) {
		return man, b, err
	}

	if err := f.config.ForgetZip(ctx, current.Module); err != nil {
		return current, nil, err
	}
	current.Zip = artifact.Ref{}
	return f.gate.Ingest(ctx, current, k, id, pace)
}

// GateUpstream returns the upstream from which the [gate.Gate] downloads artifacts. On an edge, it
// wraps up to reserve disk space before each zip download.
func (c SiteConfig) GateUpstream(up gate.Upstream) gate.Upstream {
	if c.EdgeCache == nil || up == nil {
		return up
	}
	return edgeUpstream{Upstream: up, cache: c.EdgeCache}
}

// edgeUpstream is an upstream whose zip downloads stay within the size limit of an edge's cache.
type edgeUpstream struct {
	gate.Upstream
	cache *upkeep.EdgeCache
}

func (u edgeUpstream) Fetch(ctx context.Context, m module.Version, k artifact.Kind,
	accept func(body io.Reader, size int64, source string) error) error {
	if k != artifact.Zip {
		return u.Upstream.Fetch(ctx, m, k, accept)
	}
	return u.Upstream.Fetch(ctx, m, k, func(body io.Reader, size int64, source string) error {
		return u.cache.Download(ctx, body, size, func(body io.Reader) error { return accept(body, size, source) })
	})
}

// Cached returns the subset of the given versions that can be served without the upstream. On an
// edge, a manifest is not enough, because it remains after the zip is evicted.
func (f *Fetcher) Cached(ctx context.Context, path string, held []string) (cached []string) {
	if f.config.EdgeCache == nil {
		return held
	}

	for _, v := range held {
		man, err := f.catalog.Manifest(ctx, module.Version{Path: path, Version: v})
		if err == nil && f.config.Store.Has(man.Zip) {
			cached = append(cached, v)
		}
	}
	return cached
}
