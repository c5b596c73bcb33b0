package gate

import (
	"context"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// Batch stores several blobs from one peer together, to save directory fsyncs. Each blob gets the
// same checks as in [Gate.Admit].
type Batch struct {
	gate       *Gate
	source     string
	drafts     []*store.Draft
	admissions []*admission // admissions[i] describes drafts[i]
}

// NewBatch returns an empty Batch for blobs from the named peer. The caller must call Commit.
func (g *Gate) NewBatch(source string) *Batch { return &Batch{gate: g, source: source} }

// Add verifies a blob against its manifest, and keeps it for Commit. The manifest is trusted, so it
// must come from this node's catalog.
func (b *Batch) Add(ctx context.Context, man artifact.Manifest, k artifact.Kind, body io.Reader) error {
	a := &admission{
		gate:      b.gate,
		mv:        man.Module,
		kind:      k,
		ref:       man.Ref(k),
		source:    b.source,
		expected:  man,
		inCatalog: true,
	}
	d, err := b.gate.config.Store.Create(a.ref.Size)
	if err != nil {
		return err
	}
	if err := a.receive(ctx, d, stall.ReportingFile(ctx, body, 0, a.ref.Size)); err != nil {
		return a.abandon(d, err)
	}

	b.drafts = append(b.drafts, d)
	b.admissions = append(b.admissions, a)
	return nil
}

// Commit stores the blobs. It returns one error for each added blob; nil means that the blob is
// durable.
func (b *Batch) Commit() []error {
	errs := b.gate.config.Store.CommitAll(b.drafts)
	for i, err := range errs {
		if err == nil {
			b.admissions[i].reportStored()
		}
	}
	return errs
}
