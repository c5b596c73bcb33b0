package mirror

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"testing"
	"time"
)

var _ io.ReaderFrom = (*gatherConn)(nil) // net/http needs it for sendfile

// Answers of all sizes around the buffers arrive whole over one connection, with a length or in
// chunks.
func TestGatheredAnswersAreWhole(t *testing.T) {
	data := make([]byte, 8<<20)
	rand.NewChaCha8([32]byte{}).Read(data)
	srv := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		size, _ := strconv.Atoi(r.FormValue("size"))
		if r.FormValue("chunks") == "false" {
			w.Header().Set("Content-Length", strconv.Itoa(2*size))
		}
		for _, p := range [][]byte{data[:size], data[size : 2*size]} {
			n, err := writeGathered(r, w, p)
			if c := r.Context().Value(connKey{}).(*gatherConn); n != size || err != nil || c.unsent != nil || c.buffer != nil {
				t.Errorf("write of %d bytes = %d, %v; %d are held back", size, n, err, len(c.unsent))
			}
		}
	}))
	srv.Listener, srv.Config.ConnContext = GatherWrites(srv.Listener), WithConn
	srv.Start()
	defer srv.Close()
	for _, size := range []int{0, 1, 2048, 3950, 4095, 4096, 4097, 8050, 8191, 8192, 8193, maxHot, len(data) / 2} {
		for _, chunks := range []bool{false, true} {
			resp, err := srv.Client().Get(fmt.Sprintf("%s/?size=%d&chunks=%v", srv.URL, size, chunks))
			if err != nil {
				t.Fatal(err)
			}
			got, err := io.ReadAll(resp.Body)
			resp.Body.Close()
			if err != nil || !bytes.Equal(got, data[:2*size]) {
				t.Errorf("twice %d bytes, chunks %v: got %d other bytes, %v", size, chunks, len(got), err)
			}
		}
	}
}

// If bytes that were held back cannot be sent, no later bytes follow.
func TestGatheredWriteFails(t *testing.T) {
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer ln.Close()
	client, err := net.Dial("tcp", ln.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	conn, err := GatherWrites(ln).Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetWriteDeadline(time.Unix(1, 0))
	r := httptest.NewRequestWithContext(WithConn(t.Context(), conn), http.MethodGet, "/", nil)
	if n, err := writeGathered(r, conn, []byte("head")); n != 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("write after the deadline = %d, %v", n, err)
	}
	conn.SetWriteDeadline(time.Time{})
	if _, err := conn.Write([]byte("rest")); !errors.Is(err, net.ErrClosed) {
		t.Errorf("write after the gap: %v, want a closed connection", err)
	}
}

// A handler may make requests with its own context. They must not use its connection.
func TestInnerRequestLeavesTheConnectionAlone(t *testing.T) {
	room := new([httpBuffer]byte)
	conn := &gatherConn{buffer: room}
	r, err := http.NewRequestWithContext(WithConn(t.Context(), conn), http.MethodGet, "/", nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := writeGathered(r, io.Discard, []byte("inner")); err != nil || conn.buffer != room {
		t.Errorf("the connection has lost its buffer: %v", err)
	}
}
