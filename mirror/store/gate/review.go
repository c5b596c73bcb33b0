package gate

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store"
)

// Review downloads and checks a zip as Ingest does, but neither stores nor publishes it. The
// manifest must come from the catalog and include a checksum database record. The caller must close
// the result.
func (g *Gate) Review(ctx context.Context, man artifact.Manifest) (Temporary, error) {
	in := &intake{gate: g, kind: artifact.Zip, man: man}

	var d *store.Draft
	err := in.download(ctx, ctx, func(ctx context.Context, draft *store.Draft, source string) error {
		if err := in.verify(ctx, draft, source); err != nil {
			draft.Discard()
			return err
		}
		d = draft
		return nil
	})

	switch {
	case d != nil:
		return Temporary{SectionReader: io.NewSectionReader(d, 0, d.Size()), draft: d}, nil
	case err != nil:
		return Temporary{}, retry.ExplainTimeout(ctx, g.log, "the source", err)
	}
	return Temporary{}, fmt.Errorf("no upstream returned this file: %w", artifact.ErrUnavailable)
}
