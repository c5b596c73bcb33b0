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

// Site configures a node whose only upstream is a centre that it obeys. The zero value is for all
// other nodes.
type Site struct {
	Sums gate.Sums         // the centre's sums of private versions
	Room *upkeep.EdgeCache // nil: the node keeps all zips

	// ForgetZip takes the zip out of a manifest. If it is nil, the bytes of a zip never change.
	ForgetZip func(context.Context, module.Version) error
}

// ingestOrReplace is [gate.Gate.Ingest]. If the centre has other bytes for a zip that this edge has
// dropped, as after a restore, the edge takes them. Their sum is the same.
func (f *Fetcher) ingestOrReplace(ctx context.Context, have artifact.Manifest, k artifact.Kind, id string,
	pace gate.Pacer) (artifact.Manifest, []byte, error) {
	man, b, err := f.gate.Ingest(ctx, have, k, id, pace)
	if !errors.Is(err, gate.ErrOtherBytes) {
		return man, b, err
	}

	if err := f.config.ForgetZip(ctx, have.Module); err != nil {
		return have, nil, err
	}
	have.Zip = artifact.Ref{}
	return f.gate.Ingest(ctx, have, k, id, pace)
}

// gateUpstream returns the upstream for the gate. On an edge, it reserves disk space for each zip
// before the download.
func (c *Config) gateUpstream() gate.Upstream {
	if c.Room == nil || c.Upstream == nil {
		return c.Upstream
	}
	return withinRoom{c.Upstream, c.Room}
}

type withinRoom struct {
	gate.Upstream
	room *upkeep.EdgeCache
}

func (u withinRoom) Fetch(ctx context.Context, m module.Version, k artifact.Kind,
	accept func(body io.Reader, size int64, source string) error) error {
	if k != artifact.Zip {
		return u.Upstream.Fetch(ctx, m, k, accept)
	}
	return u.Upstream.Fetch(ctx, m, k, func(body io.Reader, size int64, source string) error {
		return u.room.Download(ctx, body, size, func(body io.Reader) error { return accept(body, size, source) })
	})
}

// Cached returns those of the held versions of a module that need no upstream. An edge keeps the
// manifests of the zips that it drops.
func (f *Fetcher) Cached(ctx context.Context, path string, held []string) (cached []string) {
	if f.config.Room == nil {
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
