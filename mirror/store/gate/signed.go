package gate

import (
	"context"
	"fmt"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/report/trace"
	"modmirror/mirror/base/retry"
)

// Sums asks the centre, the main mirror on which this site depends, for the signed go.sum hashes of
// a private version. It also returns the .info file if the centre has stored one. The error matches
// [io/fs.ErrNotExist] if there is no such version.
type Sums func(ctx context.Context, mv module.Version) (zip, mod string, info []byte, err error)

// beginPull begins the wait for the primary mirror, which may first have to fetch the version.
func (g *Gate) beginPull(ctx context.Context, mv module.Version) *trace.Span {
	source := trace.Upstream
	if g.config.Private.IsFromGit(mv.Path) {
		source = trace.Git
	}
	return trace.BeginPull(ctx, source)
}

// ingestSigned ingests a new private version at a site whose upstream is a centre, using the hashes
// that the centre has signed. Each artifact is fetched and checked separately, as for a public
// version, so the go.mod is available even if the centre refuses the zip.
//
// The info is published first. It names the version's repository, whose permissions determine which
// clients may read the other artifacts.
func (g *Gate) ingestSigned(ctx context.Context, mv module.Version, k artifact.Kind,
	o Options) (man artifact.Manifest, data []byte, err error) {
	pulling := g.beginPull(ctx, mv)
	zipSum, modSum, info, err := g.config.Sums(ctx, mv)
	pulling.End()
	if err != nil {
		return man, nil, retry.ExplainTimeout(ctx, g.log, "the primary mirror", err)
	}
	if man, err = artifact.NewManifest(mv, artifact.NewOwnRecord(mv, zipSum, modSum)); err != nil {
		return man, nil, err
	}

	if len(info) > 0 {
		if info, err = artifact.CanonicalInfo(info, mv); err != nil {
			return man, nil, fmt.Errorf("the primary mirror's info: %w", err)
		}
		in := &intake{
			gate:   g,
			kind:   artifact.Info,
			man:    man,
			ref:    artifact.RefOf(info),
			data:   info,
			source: "the primary mirror",
		}
		if man, err = in.publish(ctx); err != nil {
			return man, nil, err
		}
		in.reportStored()
	}

	if !man.Ref(k).IsZero() {
		return man, nil, nil
	}
	return g.ingest(ctx, man, k, o)
}
