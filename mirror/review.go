package mirror

import (
	"cmp"
	"context"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
)

// mayReview returns the manifest of mv. It fails if the client may not read the version, or if an
// operator has removed it.
func (v Viewer) mayReview(r *http.Request, mv module.Version) (artifact.Manifest, error) {
	man, alias, err := v.manifest(r, mv)
	if err := cmp.Or(v.m.admit(&reader{request: r}, Options{}), err); err != nil {
		return man, err
	}

	// A version that is not stored yet may point to the same commit as a removed one. Only the
	// source knows its commit, so allow a lookup in that case.
	err = v.m.guard.CheckRemoved(r.Context(), mv, man.Zip.IsZero())
	if err == nil && alias.Path != "" {
		err = v.m.guard.CheckRemoved(r.Context(), module.Version{Path: alias.Path, Version: mv.Version}, false)
	}
	return man, err
}

// fetchRecord stores the record of mv by fetching its go.mod, which needs only read access.
func (v Viewer) fetchRecord(r *http.Request, mv module.Version) (artifact.Manifest, error) {
	c, err := v.m.Open(r.Context(), r, mv, artifact.Mod)
	if err != nil {
		return artifact.Manifest{}, err
	}
	c.Close()

	return v.mayReview(r, mv)
}

func (v Viewer) readRefused(ctx context.Context, man artifact.Manifest, id string) (a fetch.Artifact, err error) {
	if !man.Zip.IsZero() {
		req := artifact.Request{Op: artifact.OpArtifact, Module: man.Module, Kind: artifact.Zip, CachedOnly: true}
		return v.m.read(ctx, req, id)
	}

	// A public version whose path is now private cannot be downloaded. The private source does not
	// have it, and asking the public upstream would leak the path.
	if err := v.m.guard.CheckShadowed(ctx, man.Module); err != nil {
		return a, err
	}

	err = v.m.config.Retry.Do(ctx, func(ctx context.Context) (err error) {
		a, err = v.m.fetcher.Review(ctx, man.Module, id)
		return err
	})
	return a, err
}
