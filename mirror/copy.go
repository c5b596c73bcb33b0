package mirror

import (
	"io"
	"sync"
	"sync/atomic"
)

const (
	// copySize is the size of a large copy buffer. The HTTP/2 server passes each write through
	// three goroutines, so a few large writes are cheaper than many small ones. It should not be
	// much larger, because each connection also retains a buffer as big as its largest write.
	copySize = 128 << 10
	// maxCopies limits the number of large buffers in use, because each client that stops reading
	// ties one up.
	maxCopies = 256
)

var (
	copyBuffers = sync.Pool{New: func() any { return new([copySize]byte) }}
	copiesInUse atomic.Int32
)

// copyBody is like [io.Copy], but uses a large buffer if one is available. It is for responses that
// cannot use sendfile.
func copyBody(w io.Writer, body io.Reader) (int64, error) {
	defer copiesInUse.Add(-1)
	if copiesInUse.Add(1) > maxCopies {
		return io.Copy(w, body)
	}

	buffer := copyBuffers.Get().(*[copySize]byte)
	n, err := io.CopyBuffer(w, body, buffer[:])
	// Reuse the buffer only on success. After an error, the HTTP/2 server may still be reading from
	// it.
	if err == nil {
		copyBuffers.Put(buffer)
	}
	return n, err
}
