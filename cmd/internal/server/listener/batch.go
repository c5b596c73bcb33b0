package listener

import (
	"crypto/tls"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"modmirror/mirror/base/fairshare"
	"modmirror/mirror/base/stall"
)

// The HTTP/2 server makes separate writes for a response's header, each TLS record of its body, and
// its end. Each write is a system call that also wakes the client, which costs more than the
// encryption does. This file therefore combines the writes into batches.
const (
	batchSize = 8*(16<<10) + 4<<10 // eight TLS records with their framing
	// maxBatches limits the number of batch buffers across all connections. When all are in use,
	// other connections write without batching.
	maxBatches = 256
)

const closeTimeout = 5 * time.Second // timeout for the final flush, the same as in crypto/tls

var (
	batchPool    = sync.Pool{New: func() any { return new([batchSize]byte) }}
	batchesInUse atomic.Int32
)

// batchConn coalesces writes that occur in quick succession. It flushes its buffer when the buffer
// is full, or as soon as the writes stop. An idle connection holds neither a buffer nor a
// goroutine.
type batchConn struct {
	*stall.Conn
	batching atomic.Bool
	// pending mirrors batch != nil, but can be read without holding mu.
	pending atomic.Bool

	mu sync.Mutex // guards the fields below, and is held while a batch is sent
	// batch holds the bytes that were passed to Write but have not been sent yet. It is non-nil
	// while sendSoon is running.
	batch   []byte
	sendErr error
}

// batchIfHTTP2 enables write batching if the client offers HTTP/2. It is installed as
// [tls.Config.GetConfigForClient], but does not change the configuration. HTTP/1 needs no batching,
// because it sends a small response in a single write.
func batchIfHTTP2(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if c, ok := fairshare.Accepted(hello.Conn).(*tlsOnlyConn); ok && slices.Contains(hello.SupportedProtos, "h2") {
		c.batching.Store(true)
		limitUnsent(c.Conn.Conn)
	}
	return nil, nil
}

func (c *batchConn) Write(p []byte) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	// A draining server closes a second after its last write, which may be too soon for a batch.
	direct := !c.batching.Load() || c.IsDraining() || len(p) > batchSize
	if direct || len(c.batch)+len(p) > batchSize {
		c.send()
	}
	if c.sendErr != nil {
		return 0, c.sendErr
	}

	if direct || c.batch == nil && !c.begin() {
		return c.Conn.Write(p)
	}
	c.batch = append(c.batch, p...)
	return len(p), nil
}

// begin starts a batch, unless too many are in use. The caller holds mu.
func (c *batchConn) begin() bool {
	if batchesInUse.Add(1) > maxBatches {
		batchesInUse.Add(-1)
		return false
	}

	buffer := batchPool.Get().(*[batchSize]byte)
	c.batch = buffer[:0]
	c.pending.Store(true)
	go c.sendSoon(buffer)
	return true
}

// sendSoon yields to other goroutines until the batch stops growing. It then flushes the batch and
// returns the buffer to the pool.
func (c *batchConn) sendSoon(buffer *[batchSize]byte) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for seen := -1; len(c.batch) > seen; {
		seen = len(c.batch)
		c.mu.Unlock()
		runtime.Gosched()
		c.mu.Lock()
	}

	c.send()
	c.batch = nil
	c.pending.Store(false)
	batchPool.Put(buffer)
	batchesInUse.Add(-1)
}

// send flushes the batch. On error it closes the connection, because Write has already reported
// success, and there may be no later call to return the error from. The caller must hold mu.
func (c *batchConn) send() {
	if len(c.batch) == 0 {
		return
	}
	if _, err := c.Conn.Write(c.batch); err != nil {
		c.sendErr = err
		_ = c.Conn.Close()
	}
	c.batch = c.batch[:0]
}

// SetWriteDeadline sets the deadline. Unless t is zero, it also flushes the batch and disables
// batching. On an HTTP/2 connection, only crypto/tls sets a deadline, just before it closes the
// connection. Flushing here therefore ensures that an orderly close loses no bytes.
func (c *batchConn) SetWriteDeadline(t time.Time) error {
	if t.IsZero() {
		return c.Conn.SetWriteDeadline(t)
	}

	c.batching.Store(false)
	err := c.Conn.SetWriteDeadline(t)
	if c.pending.Load() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.send()
	}
	return err
}

// Close closes the connection, after flushing any pending batch in the background. The flush is
// needed because the server considers a connection idle, and may evict it, while the end of its
// response is still in the batch.
func (c *batchConn) Close() error {
	if !c.pending.Load() {
		return c.Conn.Close()
	}

	go func() {
		// Setting the deadline flushes the batch. Errors are dropped, because Close has already
		// returned.
		_ = c.SetWriteDeadline(time.Now().Add(closeTimeout))
		_ = c.Conn.Close()
	}()
	return nil
}
