package gate

import (
	"context"
	"fmt"
	"io"

	"modmirror/mirror/artifact"
	"modmirror/mirror/base/stall"
	"modmirror/mirror/store"
)

// A broken download keeps its draft, and the next body is appended to it. The parts may come from two
// packings of a zip. Even a body with the status 200 may be only the rest, or the page of a firewall
// that dislikes Range. So a failed check of a resumed zip proves nothing against a source. It raises
// no alarm, and the zip is fetched once more, whole.

// ErrStartOver means that the kept bytes of a download are of no use, and that no source is at fault.
var ErrStartOver = fmt.Errorf("the parts of a resumed download do not fit: %w", artifact.ErrUnavailable)

// ErrGap means that a concurrent pull has taken the bytes that a [Delivery] was to continue.
var ErrGap = fmt.Errorf("another pull continues the blob: %w", artifact.ErrUnavailable)

// resumedBody reads the bytes that a draft lacks.
type resumedBody struct {
	body io.Reader
	skip int64 // how many of the body's next bytes the draft has
}

// resumeBody returns the rest of d's file, from a body that begins at position start. It reports the
// progress of the download.
func resumeBody(ctx context.Context, d *store.Draft, body io.Reader, start, size int64) io.Reader {
	return &resumedBody{body: stall.ReportingFile(ctx, body, start, size), skip: d.Size() - start}
}

func (b *resumedBody) Read(p []byte) (int, error) {
	if b.skip > 0 {
		n, err := io.CopyN(io.Discard, b.body, b.skip)
		b.skip -= n
		if err != nil {
			return 0, err
		}
	}
	return b.body.Read(p)
}
