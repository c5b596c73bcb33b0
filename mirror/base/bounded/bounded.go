// Package bounded limits and counts the bytes of streams.
package bounded

import (
	"errors"
	"fmt"
	"io"
)

// ReadAll reads r until EOF. If r has more than limit bytes, ReadAll stops after one extra byte,
// and returns the error "more than <limit> bytes". On any error, the returned data is nil.
func ReadAll(r io.Reader, limit int64) ([]byte, error) {
	data, err := io.ReadAll(io.LimitReader(r, limit+1))
	if err != nil {
		return nil, err
	}
	if int64(len(data)) > limit {
		return nil, tooLargeError{limit}
	}
	return data, nil
}

// ReadStart opens a file, such as one in a zip, and returns up to limit bytes from its start.
func ReadStart(open func() (io.ReadCloser, error), limit int64) ([]byte, error) {
	r, err := open()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, limit))
}

// IsTooLarge reports whether err indicates that the input of [ReadAll] exceeded the limit.
func IsTooLarge(err error) bool {
	_, ok := errors.AsType[tooLargeError](err)
	return ok
}

type tooLargeError struct{ limit int64 }

func (e tooLargeError) Error() string { return fmt.Sprintf("more than %d bytes", e.limit) }

// Counter is a writer that counts the bytes that To accepts.
type Counter struct {
	To    io.Writer
	Bytes int64
}

// Write implements [io.Writer].
func (c *Counter) Write(p []byte) (int, error) {
	n, err := c.To.Write(p)
	c.Bytes += int64(n)
	return n, err
}
