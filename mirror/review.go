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
	version, err := v.version(r, mv)
	man, alias := version.Manifest, version.Alias
	if err := cmp.Or(v.mirror.admit(&reader{request: r}, Options{}), err); err != nil {
		return man, err
	}

	// A version that is not stored yet may point to the same commit as a removed one. Only the
	// source knows its commit, so allow a lookup in that case.
	lookUpCommit := man.Zip.IsZero()
	if err := v.mirror.guard.CheckRemoved(r.Context(), mv, lookUpCommit); err != nil {
		return man, err
	}
	if alias.Path == "" {
		return man, nil
	}

	// The version may also have been removed under the path of the repository that hosts it.
	const lookUpAliasCommit = false
	aliasVersion := module.Version{Path: alias.Path, Version: mv.Version}
	return man, v.mirror.guard.CheckRemoved(r.Context(), aliasVersion, lookUpAliasCommit)
}

// fetchRecord stores the record of mv by fetching its go.mod, which needs only read access.
func (v Viewer) fetchRecord(r *http.Request, mv module.Version) (artifact.Manifest, error) {
	c, err := v.mirror.Open(r.Context(), r, mv, artifact.Mod)
	if err != nil {
		return artifact.Manifest{}, err
	}
	c.Close()

	return v.mayReview(r, mv)
}

// readRefused opens the stored zip of a version, or downloads a temporary copy if there is none. It
// does not apply the policy.
func (v Viewer) readRefused(ctx context.Context, man artifact.Manifest, id string) (a fetch.Artifact, err error) {
	if !man.Zip.IsZero() {
		req := artifact.Request{Op: artifact.OpArtifact, Module: man.Module, Kind: artifact.Zip, CachedOnly: true}
		return v.mirror.read(ctx, req, id)
	}

	// A public version whose path is now private cannot be downloaded. The private source does not
	// have it, and asking the public upstream would leak the path.
	if err := v.mirror.guard.CheckShadowed(ctx, man.Module); err != nil {
		return a, err
	}

	err = v.mirror.config.Retry.Do(ctx, func(ctx context.Context) (err error) {
		a, err = v.mirror.fetcher.Review(ctx, man.Module, id)
		return err
	})
	return a, err
}
