package httplog

import (
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

// lines receives the lines of a log.
type lines chan string

func (l lines) Write(p []byte) (int, error) {
	l <- string(p)
	return len(p), nil
}

func (l lines) logger() *slog.Logger {
	return slog.New(slog.NewTextHandler(l, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (l lines) wantNext(t *testing.T, level, text string) {
	t.Helper()
	select {
	case got := <-l:
		if !strings.Contains(got, "level="+level) || !strings.Contains(got, text) {
			t.Errorf("logged %.200q, want %q at level %s", got, text, level)
		}
	case <-time.After(time.Minute):
		t.Errorf("logged nothing, want %q", text)
	}
}

func TestPanicIsAnErrorButAFailedHandshakeIsNot(t *testing.T) {
	for name, http2 := range map[string]bool{"HTTP1": false, "HTTP2": true} {
		t.Run(name, func(t *testing.T) {
			logged := make(lines, 10)
			server := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("a bug") }))
			server.Config.ErrorLog, server.EnableHTTP2 = New(logged.logger()), http2
			server.StartTLS()
			defer server.Close()

			server.Client().Get(server.URL)
			logged.wantNext(t, "ERROR", "a bug")

			http.Get(server.URL) // does not trust the certificate
			logged.wantNext(t, "DEBUG", "TLS handshake error")
		})
	}
}

// exhausted is the listener of a process that has no file descriptor left.
type exhausted struct{}

func (exhausted) Accept() (net.Conn, error) {
	return nil, &net.OpError{Op: "accept", Err: syscall.EMFILE}
}
func (exhausted) Addr() net.Addr { return &net.TCPAddr{} }
func (exhausted) Close() error   { return nil }

func TestFailedAcceptsAreLoggedAtABoundedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		logged := make(lines, 1000)
		server := &http.Server{ErrorLog: New(logged.logger())}
		time.AfterFunc(3*interval+interval/2, func() { server.Close() })
		server.Serve(exhausted{})

		if got, want := len(logged), burst+3; got != want {
			t.Errorf("logged %d lines, want %d", got, want)
		}
		logged.wantNext(t, "ERROR", "too many open files")
	})
}
