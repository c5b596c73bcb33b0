package mirror

import (
	"context"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// noteServed lets the filter store the latest version of a module, which an outage then cannot hide.
func (m *Mirror) noteServed(ctx context.Context, req artifact.Request, c openResult) {
	switch {
	case req.Op != artifact.OpArtifact && !c.staleness.IsFromOutage():
		m.config.Filter.NoteListed(ctx, req, c.answer)
	case req.Op == artifact.OpArtifact && c.Outcome != artifact.OutcomeHit:
		m.config.Filter.NoteFetched(ctx, req)
	}
}

// storedVersionError is the failure to get a version while another one of its module is stored. An
// outage does not hide the newer version, so "go get MODULE@latest" ends with this error.
type storedVersionError struct {
	error
	version string
}

func (e *storedVersionError) Unwrap() error { return e.error }

func (e *storedVersionError) advice() string {
	return "try again later, or use the stored " + e.version + "; to select only stored versions, append " +
		artifact.CachedOnlyPrefix + " to the URL in GOPROXY\n"
}

// withStoredVersion adds advice to the error for an unavailable zip or info. The advice names
// the version that this client would get as @latest from /cached-only.
func (m *Mirror) withStoredVersion(ctx context.Context, rd *reader, req artifact.Request, err error) error {
	status := StatusOf(err)
	isUnavailable := status == http.StatusServiceUnavailable || status == http.StatusGatewayTimeout
	selectsVersion := req.Kind == artifact.Zip || req.Kind == artifact.Info // a go.mod may only be required
	if !isUnavailable || !selectsVersion || req.CachedOnly {
		return err
	}

	path := module.Version{Path: req.Module.Path}
	latest := artifact.Request{Op: artifact.OpLatest, Module: path, CachedOnly: true, OnlyHeld: true}
	c, latestErr := m.openVersions(ctx, rd, latest)
	if latestErr != nil {
		return err
	}

	info, _ := artifact.ParseInfo(c.answer.Body) // the resolver has validated it
	if info.Version == req.Module.Version {
		return err
	}
	return &storedVersionError{error: err, version: info.Version}
}
