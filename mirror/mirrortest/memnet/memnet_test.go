package memnet

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

var there = Link{"client", "server"}

// pair is a connection between two hosts.
type pair struct {
	*Network
	client, server net.Conn
	serverHost     *Host
}

func connect(t *testing.T, c Config) pair {
	t.Helper()
	p := pair{Network: New(c)}
	p.serverHost = p.Host("server")

	l, err := p.serverHost.Listen("server:80")
	if err != nil {
		t.Fatal(err)
	}
	if p.client, err = p.Host("client").Dial(t.Context(), "server:80"); err != nil {
		t.Fatal(err)
	}
	if p.server, err = l.Accept(); err != nil {
		t.Fatal(err)
	}
	return p
}

// wantRead reads for at most a minute, until the first error. The end of the stream is no error.
func wantRead(t *testing.T, c net.Conn, want string, wantErr error) {
	t.Helper()
	c.SetReadDeadline(time.Now().Add(time.Minute))
	if got, err := io.ReadAll(c); string(got) != want || !errors.Is(err, wantErr) {
		t.Errorf("read %q, %v; want %q, %v", got, err, want, wantErr)
	}
}

func TestLatePacketDelaysLaterOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		latency := time.Second
		p := connect(t, Config{Latency: func(Link) time.Duration { return latency }})

		begin := time.Now()
		io.WriteString(p.client, "a")
		latency = 0
		io.WriteString(p.client, "b")
		p.client.Close()

		wantRead(t, p.server, "ab", nil)
		if took := time.Since(begin); took != time.Second {
			t.Errorf("the bytes took %v, want 1s", took)
		}
	})
}

func TestCutLinkDeliversWhenItReopens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, Config{})
		p.SetCut(there, true)
		io.WriteString(p.client, "a")
		io.WriteString(p.server, "b")

		wantRead(t, p.client, "b", os.ErrDeadlineExceeded)
		wantRead(t, p.server, "", os.ErrDeadlineExceeded)

		time.AfterFunc(time.Second, p.Heal)
		wantRead(t, p.server, "a", os.ErrDeadlineExceeded)
	})
}

func TestHostWithoutPowerResetsWhenItIsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := connect(t, Config{})
		revive := p.serverHost.Die(false)
		p.server.Close()
		wantRead(t, p.client, "", os.ErrDeadlineExceeded)

		revive()
		wantRead(t, p.client, "", syscall.ECONNRESET)
	})
}

func TestFullWindowBlocksWriter(t *testing.T) {
	for _, c := range []struct {
		name    string
		then    func(pair)
		written int
		err     error
	}{
		{"until the peer reads", func(p pair) { p.server.Read(make([]byte, 2)) }, 6, nil},
		{"until the deadline", func(p pair) { p.client.SetWriteDeadline(time.Now()) }, 4, os.ErrDeadlineExceeded},
		{"until the peer closes", func(p pair) { p.server.Close() }, 4, syscall.EPIPE},
		{"until it closes", func(p pair) { p.client.Close() }, 4, net.ErrClosed},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				p := connect(t, Config{Window: 4})
				time.AfterFunc(time.Second, func() { c.then(p) })

				begin := time.Now()
				n, err := io.WriteString(p.client, "abcdef")
				if took := time.Since(begin); n != c.written || !errors.Is(err, c.err) || took != time.Second {
					t.Errorf("Write = %d, %v after %v; want %d, %v after 1s", n, err, took, c.written, c.err)
				}
			})
		})
	}
}
