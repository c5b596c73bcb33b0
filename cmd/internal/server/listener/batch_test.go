package listener

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/stall"
)

// batchPipe returns a connection that batches, and its other end. A write waits for the reader.
func batchPipe(t *testing.T) (*batchConn, net.Conn) {
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close(); far.Close() })
	c := &batchConn{Conn: stall.NewConn(near)}
	c.batching.Store(true)
	return c, far
}

func TestBatchKeepsOrderAndLosesNothingAtClose(t *testing.T) {
	c, far := batchPipe(t)
	source := rand.NewChaCha8([32]byte{1})
	want := make([]byte, 4<<20)
	_, _ = source.Read(want)
	go func() {
		defer c.Close()
		defer c.SetWriteDeadline(time.Now().Add(time.Minute)) // as TLS does before it closes
		r := rand.New(source)
		for rest := want; len(rest) > 0; {
			n := min(len(rest), r.IntN(1<<r.IntN(19))+1) // also more than a batch
			if _, err := c.Write(rest[:n]); err != nil {
				return
			}
			rest = rest[n:]
		}
	}()
	if got, err := io.ReadAll(far); err != nil || !bytes.Equal(got, want) {
		t.Errorf("read %d bytes, %v; want the %d that were written", len(got), err, len(want))
	}
}

func TestBatchIsSentWithoutAFurtherWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchPipe(t)
		if _, err := c.Write([]byte("answer")); err != nil { // a direct write would wait for the reader
			t.Fatal(err)
		}
		if _, err := io.ReadFull(far, make([]byte, len("answer"))); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if c.batch != nil {
			t.Error("an idle connection keeps its buffer")
		}
	})
}

// TLS gives the last batch only 5 s, which is too little on a slow link.
func TestDrainingConnectionLeavesNoBatchForItsClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchPipe(t)
		drain := &stall.Drain{Unacked: unacked}
		c.Join(drain)
		drain.Active.Store(true)

		go func() {
			c.Write([]byte("the end"))
			c.SetWriteDeadline(time.Now().Add(closeTimeout))
			c.Close()
		}()

		time.Sleep(4 * closeTimeout)
		if got, err := io.ReadAll(far); string(got) != "the end" {
			t.Errorf("got %q, %v; want the written bytes", got, err)
		}
	})
}

func TestBatchReportsALateError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchPipe(t)
		far.Close()
		_, _ = c.Write([]byte("lost"))
		synctest.Wait()
		if _, err := c.Write([]byte("more")); !errors.Is(err, io.ErrClosedPipe) {
			t.Errorf("a write after a lost batch = %v, want the error of that batch", err)
		}
	})
}

// Clients that do not read hold a limited number of buffers, and other clients are still served.
func TestBatchesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for range maxBatches + 10 {
			c, _ := batchPipe(t)
			go c.Write([]byte("unread"))
		}
		synctest.Wait()
		if n := batchesInUse.Load(); n != maxBatches {
			t.Errorf("%d batches are in use, want %d", n, maxBatches)
		}
		c, far := batchPipe(t)
		go c.Write([]byte("x"))
		if _, err := far.Read(make([]byte, 1)); err != nil {
			t.Error(err)
		}
	})
}

// An eviction, and TLS after a failed handshake, close the connection without a deadline.
func TestCloseSendsTheBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchPipe(t)
		_, _ = c.Write([]byte("the end of an answer"))
		c.Close() // must not wait for the reader
		if got, err := io.ReadAll(far); err != nil || string(got) != "the end of an answer" {
			t.Errorf("the client read %q, %v", got, err)
		}
	})
}

func TestStalledClientIsClosed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, far := batchPipe(t)
		_, _ = c.Write([]byte("unread"))
		time.Sleep(time.Hour)
		if n, err := far.Read(make([]byte, 10)); err != io.EOF {
			t.Fatalf("an hour later, the client read %d bytes, %v; want a closed connection", n, err)
		}
		c, _ = batchPipe(t)
		if _, err := c.Write(make([]byte, batchSize+1)); !errors.As(err, new(*stall.Error)) {
			t.Errorf("a direct write that nobody reads = %v", err)
		}
	})
}

func TestOnlyHTTP2IsBatched(t *testing.T) {
	for _, http2 := range []bool{false, true} {
		conns := make(chan *tlsOnlyConn, 1)
		s := httptest.NewUnstartedServer(http.NotFoundHandler())
		s.Listener, s.EnableHTTP2 = ExplainTLS(s.Listener), http2
		s.TLS = &tls.Config{GetConfigForClient: new(Certificate).TLS().GetConfigForClient}
		s.Config.ConnState = func(c net.Conn, state http.ConnState) {
			if state == http.StateNew {
				conns <- c.(*tls.Conn).NetConn().(*tlsOnlyConn)
			}
		}
		s.StartTLS()
		resp, err := s.Client().Get(s.URL)
		if err != nil {
			t.Fatal(err)
		}
		if batched := (<-conns).batching.Load(); batched != http2 {
			t.Errorf("%s: batched = %v", resp.Proto, batched)
		}
		resp.Body.Close()
		s.Close()
	}
}
