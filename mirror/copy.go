package mirror

import (
	"io"
	"sync"
	"sync/atomic"
)

// HTTP/2 passes each write of a body through three goroutines, so large writes are cheaper. But a
// client that does not read keeps its buffer, so the number of large buffers is limited. The server
// also keeps a buffer of the largest write for each connection, so writes must not be much larger.
const (
	copySize  = 128 << 10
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
