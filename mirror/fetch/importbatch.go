package fetch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/flight"
	"modmirror/mirror/store/gate"
)

// batchTime is the time after which a batch stops checking further versions. Without this limit,
// slow lookups or yielding to client requests could leave the first versions uncommitted for
// minutes.
const batchTime = 5 * time.Second

var (
	errBatchTimeout   = fmt.Errorf("its batch has run out of time; send it again: %w", artifact.ErrUnavailable)
	errPrivacyChanged = fmt.Errorf("the entries under `private` have changed; send it again: %w",
		artifact.ErrUnavailable)
)

// batchItem tracks one version as its batch is checked and published.
type batchItem struct {
	Upload
	private bool         // the module was private when the checks began
	staged  *gate.Staged // nil if the version has failed the checks
	err     error
}

// ImportBatch is like [Importer.ImportOne], but commits several versions together. The jobs
// argument limits the number of concurrent checks. The result has one error per upload, which is
// nil if the version was committed.
func (im *Importer) ImportBatch(ctx context.Context, uploads []Upload, jobs int) []error {
	batchCtx, cancel := context.WithTimeout(ctx, batchTime)
	defer cancel()

	return im.importBatch(ctx, batchCtx, uploads, jobs)
}

// importBatch begins to check versions until batchCtx ends, and commits those that have passed.
func (im *Importer) importBatch(ctx, batchCtx context.Context, uploads []Upload, jobs int) []error {
	batch := make([]batchItem, len(uploads))
	fairshare.Each(len(batch), min(max(jobs, 1), MaxImports), func(i int) {
		b := &batch[i]
		b.Upload = uploads[i]
		b.err = errBatchTimeout // replaced below if there is still time to stage the version

		endTurn := im.yieldToClients(batchCtx)
		defer endTurn()
		if batchCtx.Err() == nil {
			b.err = im.runInSlot(ctx, func(ctx context.Context) error { return im.stage(ctx, b) })
		}
	})

	err := im.runInSlot(ctx, func(ctx context.Context) error {
		im.publishBatch(ctx, batch)
		return nil
	})

	errs := make([]error, len(batch))
	for i, b := range batch {
		errs[i] = cmp.Or(b.err, err)
		if b.staged != nil {
			b.staged.Release()
		}
	}
	return errs
}

func (im *Importer) stage(ctx context.Context, b *batchItem) error {
	b.private = im.IsServed(b.Module.Path)
	current, err := im.begin(ctx, b.Upload)
	if err == nil {
		b.staged, err = im.fetcher.gate.Stage(ctx, current, b.Offer)
	}
	return err
}

// publishBatch publishes the versions that have passed their checks, and records each outcome in
// the item's err field.
func (im *Importer) publishBatch(ctx context.Context, batch []batchItem) {
	var staged []*gate.Staged
	for i := range batch {
		b := &batch[i]
		if b.err == nil {
			b.err = im.readmit(ctx, b)
		}
		if b.err == nil {
			staged = append(staged, b.staged)
		}
	}

	im.fetcher.gate.PublishStaged(ctx, staged)

	for i := range batch {
		b := &batch[i]
		if b.err == nil {
			b.err = importFailure(b.staged.Err)
		}
		// Report cancellation as a temporary error, so that a caller that is still connected sends
		// the version again.
		if errors.Is(b.err, context.Canceled) {
			b.err = flight.ErrClosing
		}
		if b.err == nil {
			im.fetcher.NotePublished(ctx, b.Module)
		}
	}
}

// readmit checks that b may still be imported, because the rules may have changed while the rest of
// the batch was being staged.
func (im *Importer) readmit(ctx context.Context, b *batchItem) error {
	if im.IsServed(b.Module.Path) != b.private {
		return errPrivacyChanged
	}
	_, err := im.checkUpload(ctx, b.Upload)
	return importFailure(err)
}
