package gate

import (
	"context"
	"fmt"
	"io"
	"os"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store"
)

// Review downloads and checks a zip as Ingest does, but neither stores nor publishes it. man must
// be from the catalog, and have a record. The caller must close the result.
func (g *Gate) Review(ctx context.Context, man artifact.Manifest, id string) (Temporary, error) {
	in := &intake{g: g, kind: artifact.Zip, man: man, id: id}

	var d *store.Draft
	accept := func(body io.Reader, size int64, source string) (err error) {
		d, err = in.checkedDraft(ctx, body, size, source)
		return err
	}
	err := g.config.Upstream.Fetch(ctx, man.Module, artifact.Zip, accept)

	switch {
	case d != nil:
		return Temporary{io.NewSectionReader(d, 0, d.Size()), d}, nil
	case err != nil:
		return Temporary{}, artifact.ExplainTimeout(ctx, g.log, "the upstream", err)
	}
	return Temporary{}, fmt.Errorf("no upstream returned this file: %w", artifact.ErrUnavailable)
}

// checkedDraft downloads a zip to a temporary file and verifies it.
func (in *intake) checkedDraft(ctx context.Context, body io.Reader, size int64, source string) (*store.Draft, error) {
	if err := in.g.config.CheckSpace(max(size, 0)); size <= in.kind.Limit() && err != nil {
		return nil, err
	}
	d, err := in.g.config.Store.Create(in.kind.Limit())
	if err != nil {
		return nil, err
	}

	err = download(d, body, size, in.kind)
	if err == nil {
		err = artifact.CheckZipMemory(d, d.Size())
	}
	if err == nil {
		err = in.g.checkZip(ctx, d, in.man)
	}
	if err == nil {
		return d, nil
	}

	if artifact.IsRefusal(err) {
		in.reject(d, reasonOf(err), err, source)
	}
	d.Discard()
	return nil, err
}

// Open returns a new handle to the file, which stays readable after t is closed.
func (t Temporary) Open() (*os.File, artifact.Ref, error) {
	f, err := os.Open(t.draft.Name())
	return f, t.draft.Ref(), err
}
