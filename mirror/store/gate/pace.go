package gate

import (
	"context"
	"io"
)

// Pacer limits how fast a body is read. It blocks until n more bytes may be read.
type Pacer func(ctx context.Context, n int) error

// PaceStep is the maximum number of bytes that are read between two calls to a [Pacer].
const PaceStep = 32 << 10

// Paced returns a reader that reads from body no faster than pace allows. A nil pace sets no limit.
func Paced(ctx context.Context, body io.Reader, pace Pacer) io.Reader {
	if pace == nil {
		return body
	}
	return &pacedReader{ctx: ctx, r: body, pace: pace}
}

type pacedReader struct {
	ctx  context.Context
	r    io.Reader
	pace Pacer
}

func (p *pacedReader) Read(b []byte) (int, error) {
	n, err := p.r.Read(b[:min(len(b), PaceStep)])
	if n > 0 {
		if paceErr := p.pace(p.ctx, n); paceErr != nil {
			return n, paceErr
		}
	}
	return n, err
}
