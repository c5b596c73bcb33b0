package gate

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// A broken download keeps its draft, and the next body is appended to it. The result is "spliced".
// Its parts may come from two packings of a zip, so a failed check proves nothing against a source.
// It raises no alarm, and the zip is fetched once more, whole.

// ErrStartOver means that the kept bytes of a download are of no use, and that no source is at fault.
var ErrStartOver = fmt.Errorf("the parts of a resumed download do not fit: %w", artifact.ErrUnavailable)

// ErrGap means that a concurrent pull has taken the bytes that a [Delivery] was to continue.
var ErrGap = fmt.Errorf("another pull continues the blob: %w", artifact.ErrUnavailable)

// resumedBody reads the bytes that a draft lacks, and reports the progress of the download.
type resumedBody struct {
	ctx      context.Context
	body     io.Reader
	position int64 // the position in the file of the body's next byte
	kept     int64 // the bytes before this position are skipped, because the draft has them
	size     int64 // the size of the file, or unknownSize
}

// resumeBody returns the rest of d's file, from a body that begins at position start.
func resumeBody(ctx context.Context, d *store.Draft, body io.Reader, start, size int64) io.Reader {
	return &resumedBody{ctx: ctx, body: body, position: start, kept: d.Size(), size: size}
}

// Reporting returns a reader that reports the progress of a whole zip to the budgets of ctx.
func Reporting(ctx context.Context, body io.Reader, size int64) io.Reader {
	return &resumedBody{ctx: ctx, body: body, size: size}
}

func (b *resumedBody) Read(p []byte) (int, error) {
	for b.position < b.kept && len(p) > 0 {
		if _, err := b.read(p[:min(int64(len(p)), b.kept-b.position)]); err != nil {
			return 0, err
		}
	}
	return b.read(p)
}

func (b *resumedBody) read(p []byte) (int, error) {
	n, err := b.body.Read(p)
	if n > 0 {
		b.position += int64(n)
		stall.Advance(b.ctx, stall.Downloading, max(b.position, b.kept), b.size)
	}
	return n, err
}
