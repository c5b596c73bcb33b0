package fairshare

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

func TestLongHeadersShareTheMemory(t *testing.T) {
	srv := httptest.NewUnstartedServer(LimitFields(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { io.Copy(io.Discard, r.Body) })))
	conns := NewConns(srv.Listener, 1000, 1000, prometheus.NewRegistry())
	srv.Listener, srv.Config.ConnState = conns, conns.State
	srv.Start()
	defer srv.Close()
	begin := func(fields int) net.Conn {
		conn, err := net.Dial("tcp", conns.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		conn.SetDeadline(time.Now().Add(time.Minute))
		text := []byte("POST / HTTP/1.1\r\nHost: x\r\n")
		for i := range fields {
			text = fmt.Appendf(text, "a%04d: %s\r\n", i, strings.Repeat("x", 90))
		}
		conn.Write(text)
		return conn
	}
	status := func(conn net.Conn, body int) int {
		fmt.Fprintf(conn, "Content-Length: %d\r\n\r\n%s", body, strings.Repeat("x", body))
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			return 0
		}
		return resp.StatusCode
	}

	usual, closed := begin(100), make(chan net.Conn, 100) // a header of 10 KB
	for range cap(closed) {
		conn := begin(320)
		go func() { conn.Read(make([]byte, 1)); closed <- conn }()
	}
	began := time.Now()
	if <-closed; time.Since(began) > 50*time.Second {
		t.Error("3 MB of incomplete headers closed no connection")
	}
	if got := status(usual, 2*headerBytes); got != http.StatusOK {
		t.Errorf("a shorter header with a large body: %d, want 200", got)
	}
	if got := status(begin(maxFields+1), 0); got != http.StatusRequestHeaderFieldsTooLarge {
		t.Errorf("%d fields: %d, want 431", maxFields+1, got)
	}
}
