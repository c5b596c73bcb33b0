package upstream

import (
	"context"
	"fmt"
	"io"
)

// checkedBody enforces the size limits of a response. It records the first error, so that doRequest
// can distinguish a failed read from an error in the callback that consumes the body.
type checkedBody struct {
	ctx         context.Context
	src         io.Reader
	source, url string
	size, limit int64 // the declared size (or -1), and the largest allowed one
	n           int64 // bytes read so far
	err         *Error
}

// Read reads from the body. Every error but io.EOF is an *Error.
func (b *checkedBody) Read(p []byte) (int, error) {
	if b.err != nil {
		return 0, b.err
	}

	n, err := b.src.Read(p)
	b.n += int64(n)

	switch {
	case b.n > b.limit:
		b.err = malformedError(b.source, b.url, "the response has more than %d bytes", b.limit)
		n = 0
	case b.size >= 0 && b.n > b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the response has more than the %d bytes it declares", b.size))
		n = 0
	case err == io.EOF && b.size >= 0 && b.n < b.size:
		b.err = transportError(b.ctx, b.source, b.url,
			fmt.Errorf("the response ends after %d of %d bytes: %w", b.n, b.size, io.ErrUnexpectedEOF))
	case err != nil && err != io.EOF:
		b.err = transportError(b.ctx, b.source, b.url, fmt.Errorf("after %d bytes: %w", b.n, err))
	default:
		return n, err
	}
	return n, b.err
}
