package gate

import (
	"context"
	"io"
)

// Pacer limits how fast a body is read. It blocks until n more bytes may be read.
type Pacer func(ctx context.Context, n int) error

// PaceStep is the maximum number of bytes that are read between two calls to a [Pacer].
const PaceStep = 32 << 10

// Paced returns body, read no faster than pace allows. A nil pace sets no limit.
func Paced(ctx context.Context, body io.Reader, pace Pacer) io.Reader {
	if pace == nil {
		return body
	}
	return &paced{ctx, body, pace}
}

type paced struct {
	ctx  context.Context
	r    io.Reader
	pace Pacer
}

func (p *paced) Read(b []byte) (int, error) {
	n, err := p.r.Read(b[:min(len(b), PaceStep)])
	if n > 0 {
		if perr := p.pace(p.ctx, n); perr != nil {
			return n, perr
		}
	}
	return n, err
}
