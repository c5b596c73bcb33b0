package gate

import (
	"context"
	"fmt"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
)

// Sums returns the go.sum hashes of a private version and its stored info, if any, as the centre of
// this site has signed them. The error matches [io/fs.ErrNotExist] if there is no such version.
type Sums func(ctx context.Context, mv module.Version) (zip, mod string, info []byte, err error)

// ingestSigned ingests a new private version at a site whose upstream is a centre, using the hashes
// that the centre has signed. Each artifact is fetched and checked separately, as for a public
// version, so the go.mod is available even if the centre refuses the zip.
//
// The info is published first, because it names the repository that decides who may read the version.
func (g *Gate) ingestSigned(ctx context.Context, mv module.Version, k artifact.Kind, id string,
	pace Pacer) (have artifact.Manifest, small []byte, err error) {
	start := time.Now()
	zip, mod, info, err := g.config.Sums(ctx, mv)
	if err != nil {
		return have, nil, artifact.ExplainTimeout(ctx, g.log, "the centre", err)
	}
	if have, err = artifact.NewManifest(mv, artifact.NewOwnRecord(mv, zip, mod)); err != nil {
		return have, nil, err
	}

	if len(info) > 0 {
		if info, err = artifact.CanonicalInfo(info, mv); err != nil {
			return have, nil, fmt.Errorf("the centre's info: %w", err)
		}
		in := &intake{g: g, kind: artifact.Info, man: have, id: id, ref: artifact.RefOf(info), small: info, source: "the centre"}
		if have, err = in.publish(ctx); err != nil {
			return have, nil, err
		}
		in.stored(start)
	}

	if !have.Ref(k).IsZero() {
		return have, nil, nil
	}
	return g.Ingest(ctx, have, k, id, pace)
}
