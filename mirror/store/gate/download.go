package gate

import (
	"context"
	"errors"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/retry"
	"modmirror/mirror/store"
)

// upstreamDownload is the download of one artifact from the upstream. A zip can take several
// responses, also from different entries of the upstream list.
type upstreamDownload struct {
	in     *intake
	resume *artifact.Resume // nil if a broken download starts over

	// draft has the bytes of earlier responses, or is nil. The other fields describe their file.
	draft  *store.Draft
	size   int64
	source string
}

// useFunc checks a complete download, and must commit or discard it.
type useFunc func(ctx context.Context, d *store.Draft, source string) error

// download fetches the artifact, and passes it to use. requestCtx covers only the requests to the
// source.
func (in *intake) download(ctx, requestCtx context.Context, use useFunc) error {
	d := &upstreamDownload{in: in}
	if in.kind == artifact.Zip {
		d.resume = new(artifact.Resume)
	}
	if in.yieldsToPull {
		var end func()
		requestCtx, end = in.gate.partials.beginDownload(requestCtx, in.man.Module)
		defer end()
	}
	defer d.discard()

	fetch := func() error {
		return in.open().Fetch(requestCtx, in.kind, d.resume,
			func(body io.Reader, size int64, source string) error { return d.accept(ctx, body, size, source, use) })
	}
	err := fetch()
	if errors.Is(err, ErrStartOver) {
		d.resume = nil
		err = fetch()
	}

	// If the cancellation ends a pause between attempts, err is that of the last attempt.
	isIncomplete := errors.Is(err, context.Canceled) || retry.Of(err) != nil
	if taken, ok := errors.AsType[*TakenOverError](context.Cause(requestCtx)); ok && isIncomplete {
		if d.draft != nil && d.size == taken.ref.Size {
			in.gate.partials.keep(taken.ref, d.take())
		}
		return taken
	}
	return err
}

// open returns the revision that the intake shares with its siblings, or else a new one.
func (in *intake) open() artifact.Revision {
	if in.revision != nil {
		return in.revision
	}
	return in.gate.config.Upstream.Open(in.man.Module)
}

// accept appends a response to the download, and calls use if that completes it.
func (d *upstreamDownload) accept(ctx context.Context, body io.Reader, size int64, source string, use useFunc) error {
	in := d.in
	in.isResumed = d.resume.Kept() > 0
	start, err := d.prepare(size, source)
	if err != nil {
		return err
	}

	if in.kind == artifact.Zip {
		body = resumeBody(ctx, d.draft, body, start, size)
	}

	if err = in.receive(ctx, d.draft, body, size, source); err == nil {
		err = use(ctx, d.take(), source)
	} else {
		d.keepAfter(err)
	}
	if in.isResumed && artifact.IsBadData(err) {
		return ErrStartOver
	}
	return err
}

// prepare provides the draft for a response, and returns where the response begins in its file.
func (d *upstreamDownload) prepare(size int64, source string) (start int64, err error) {
	if d.resume != nil {
		start = d.resume.Start
	}
	if d.draft != nil && !d.isContinuedBy(size, source) {
		d.discard()
	}
	d.size, d.source = size, source

	switch {
	case d.draft != nil:
	case start > 0:
		err = ErrStartOver
	default:
		d.draft, err = d.in.createDraft(size)
	}
	return start, err
}

// isContinuedBy reports whether a response may be of the same file as the kept bytes.
func (d *upstreamDownload) isContinuedBy(size int64, source string) bool {
	r := d.resume
	if r.IfRange != "" && (r.ETag != r.IfRange || source != d.source) {
		return false
	}
	if d.size == unknownSize {
		return r.Start > 0
	}
	return size == d.size
}

// keepAfter keeps the draft of a failed response if the next one may continue it. Without a record,
// no hash would reveal a mix of two zips, so a strong ETag must rule it out.
func (d *upstreamDownload) keepAfter(err error) {
	needsETag := d.in.man.Record.IsZero()
	if d.resume == nil || artifact.IsBadData(err) || d.draft.Err() != nil || needsETag && d.resume.ETag == "" {
		d.discard()
		return
	}

	d.resume.Offset = d.draft.Size()
	if needsETag {
		d.resume.IfRange = d.resume.ETag
	}
}

// take returns the draft, which may be nil, and makes the next response start over.
func (d *upstreamDownload) take() *store.Draft {
	draft := d.draft
	d.draft = nil
	if d.resume != nil {
		d.resume.Offset, d.resume.IfRange = 0, ""
	}
	return draft
}

func (d *upstreamDownload) discard() {
	if draft := d.take(); draft != nil {
		draft.Discard()
	}
}
