package mirror

import (
	"cmp"
	"context"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/fetch"
	"modmirror/mirror/guard"
)

// mayReview returns an error if the client may not read the version, or if an operator has removed
// it.
func (v Viewer) mayReview(r *http.Request, mv module.Version) (guard.Version, error) {
	version, err := v.version(r, mv)
	if err := cmp.Or(v.mirror.admit(&reader{request: r}, Options{}), err); err != nil {
		return version, err
	}
	return version, version.CheckRemoved(r.Context())
}

// fetchRecord stores the record of mv by fetching its go.mod, which needs only read access.
func (v Viewer) fetchRecord(r *http.Request, mv module.Version) (guard.Version, error) {
	c, err := v.mirror.Open(r.Context(), r, mv, artifact.Mod)
	if err != nil {
		return guard.Version{}, err
	}
	c.Close()

	return v.mayReview(r, mv)
}

// readRefused opens the stored zip of a version, or downloads a temporary copy if there is none. It
// does not apply the policy.
func (v Viewer) readRefused(ctx context.Context, version guard.Version) (a fetch.Artifact, err error) {
	man := version.Manifest
	if !man.Zip.IsZero() {
		req := artifact.Request{Op: artifact.OpArtifact, Module: man.Module, Kind: artifact.Zip, CachedOnly: true}
		return v.mirror.read(ctx, req)
	}

	// A public version whose path is now private cannot be downloaded. The private source does not
	// have it, and asking the public upstream would leak the path.
	if version.Shadowed != nil {
		return a, version.Shadowed
	}

	err = v.mirror.config.Retry.Do(ctx, func(ctx context.Context) (err error) {
		a, err = v.mirror.fetcher.Review(ctx, man.Module)
		return err
	})
	return a, err
}
