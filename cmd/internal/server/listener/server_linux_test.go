package listener

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// pause holds back the reads of a client, from when it is on until resume is closed.
type pause struct {
	on     atomic.Bool
	resume chan struct{}
}

type pausedConn struct {
	net.Conn
	*pause
}

func (c pausedConn) Read(p []byte) (int, error) {
	if c.on.Load() {
		<-c.resume
	}
	return c.Conn.Read(p)
}

// The server has closed the connection, and most of the response is still in its kernel. An exit
// would lose these bytes in a container, and so would the next frame of an HTTP/2 client.
func TestShutdownWaitsUntilTheClientHasItsLastBytes(t *testing.T) {
	const size = 100 << 10
	for _, protocol := range []string{"HTTP1", "HTTP2"} {
		t.Run(protocol, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			issue(t, dir, "mirror", time.Now().Add(time.Hour))
			socket, err := Listen(t.Context(), "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}

			reads := &pause{resume: make(chan struct{})}
			begun, closed := make(chan struct{}), make(chan struct{})
			config := &http.Server{TLSConfig: open(t, dir).TLS()}
			config.Handler = http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				reads.on.Store(true)
				w.Header().Set("Content-Length", strconv.Itoa(size))
				w.Write(make([]byte, size))
				close(begun)
			})
			config.ConnState = func(_ net.Conn, state http.ConnState) {
				if state == http.StateClosed {
					close(closed)
				}
			}
			s := &Server{Socket: socket, Listener: ExplainTLS(socket), New: func() *http.Server { return config }}
			s.Start()
			defer s.Close()

			downloaded := make(chan error, 1)
			go func() {
				resp, err := pausedClient(protocol, reads).Get("https://" + socket.Addr().String())
				if err == nil {
					defer resp.Body.Close()
					_, err = io.Copy(io.Discard, resp.Body)
				}
				downloaded <- err
			}()

			<-begun
			ctx, cancel := context.WithCancel(t.Context())
			go func() { <-closed; cancel() }()
			_ = s.Shutdown(ctx)

			// net/http has no connection left, so only the unacknowledged bytes can use up the context.
			if err := s.Shutdown(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("before the client reads: Shutdown() = %v, want it to wait", err)
			}

			close(reads.resume)
			if err := <-downloaded; err != nil {
				t.Errorf("the download failed: %v", err)
			}
			if err := s.Shutdown(t.Context()); err != nil {
				t.Errorf("after the download: Shutdown() = %v, want nil", err)
			}
		})
	}
}

// pausedClient returns a client whose kernel takes only a few bytes ahead of it.
func pausedClient(protocol string, reads *pause) *http.Client {
	dialer := net.Dialer{Control: func(_, _ string, c syscall.RawConn) error {
		return c.Control(func(fd uintptr) { syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 4<<10) })
	}}

	return &http.Client{Transport: &http.Transport{
		ForceAttemptHTTP2: protocol == "HTTP2",
		TLSClientConfig:   &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dialer.DialContext(ctx, network, addr)
			return pausedConn{conn, reads}, err
		},
	}}
}
