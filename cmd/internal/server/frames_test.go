package server

import (
	"crypto/tls"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"golang.org/x/net/http2"

	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/listener"
)

// On a slow link, a large frame in either direction looks like silence.
func TestHTTP2ConnectionBeginsWithSmallFrames(t *testing.T) {
	log := slog.New(slog.DiscardHandler)
	n := newNode(config.Node{}, log)
	n.port.Open(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Write(make([]byte, 1<<20)) }))

	s := httptest.NewUnstartedServer(nil)
	s.Config = newServer(n, new(listener.Socket), nil, log).New()
	s.Listener, s.EnableHTTP2 = listener.ExplainTLS(s.Listener), true
	s.StartTLS()
	defer s.Close()

	roots := s.Client().Transport.(*http.Transport).TLSClientConfig.RootCAs
	conn, err := tls.Dial("tcp", s.Listener.Addr().String(), &tls.Config{RootCAs: roots, NextProtos: []string{"h2"}})
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	conn.SetDeadline(time.Now().Add(time.Minute))

	getRoot := []byte{0x82, 0x87, 0x84} // GET, https and / in the static table of HPACK
	io.WriteString(conn, http2.ClientPreface)
	framer := http2.NewFramer(conn, conn)
	framer.WriteSettings(http2.Setting{ID: http2.SettingMaxFrameSize, Val: 1 << 20})
	framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: getRoot, EndStream: true, EndHeaders: true})

	for {
		frame, err := framer.ReadFrame()
		if err != nil {
			t.Fatal(err)
		}

		switch f := frame.(type) {
		case *http2.SettingsFrame:
			if size, _ := f.Value(http2.SettingMaxFrameSize); size > 16<<10 {
				t.Errorf("the server accepts frames of %d bytes, want 16 KiB", size)
			}
		case *http2.DataFrame:
			if f.Length != 8<<10 {
				t.Errorf("the first frame has %d bytes, want 8 KiB", f.Length)
			}
			return
		}
	}
}
