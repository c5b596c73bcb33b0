package stall

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/task"
)

var protocols = []string{"HTTP1", "HTTP2"}

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Addr() net.Addr { return &net.TCPAddr{} }
func (l pipeListener) Close() error   { close(l); return nil }

func (l pipeListener) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

// paced reads rate bytes a second from r. A rate of 0 means no limit.
func paced(ctx context.Context, r io.Reader, rate int) io.Reader {
	if rate == 0 {
		return r
	}
	return readerFunc(func(p []byte) (int, error) {
		n, err := r.Read(p[:min(len(p), rate)])
		task.Sleep(ctx, time.Duration(n)*time.Second/time.Duration(rate))
		return n, err
	})
}

// serve starts a server, and returns a client whose connections receive linkRate bytes a second.
// window is its HTTP/2 window for each stream, or 0 for that of the go command.
func serve(t *testing.T, protocol string, linkRate, window int, h http.HandlerFunc) *http.Client {
	var p http.Protocols
	p.SetHTTP1(protocol == "HTTP1")
	p.SetUnencryptedHTTP2(protocol == "HTTP2")

	ln := make(pipeListener)
	server := &http.Server{Handler: WatchStreams(h), Protocols: &p}
	server.ConnContext = func(ctx context.Context, c net.Conn) context.Context { return WithConn(ctx, c.(*Conn)) }
	go server.Serve(ln)
	t.Cleanup(func() {
		server.Close()
		time.Sleep(time.Second) // net/http lingers after an unread body
	})

	dial := func(context.Context, string, string) (net.Conn, error) {
		near, far := net.Pipe()
		t.Cleanup(func() { near.Close() })
		ln <- NewConn(far)
		return pacedConn{near, paced(t.Context(), near, linkRate)}, nil
	}
	config := &http.HTTP2Config{MaxReceiveBufferPerStream: window}
	return &http.Client{Transport: &http.Transport{DialContext: dial, Protocols: &p, HTTP2: config}}
}

type pacedConn struct {
	net.Conn
	r io.Reader
}

func (c pacedConn) Read(p []byte) (int, error) { return c.r.Read(p) }

func get(t *testing.T, c *http.Client) io.Reader {
	t.Helper()
	resp, err := c.Get("http://mirror.test/")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { resp.Body.Close() })
	return resp.Body
}

func TestOnlyStallEndsResponse(t *testing.T) {
	const never = -1
	data := make([]byte, 5<<20)
	tests := []struct {
		name                       string
		linkRate, readRate, window int
		wantCutBy                  time.Duration // 0: the response is complete
	}{
		{name: "slow link", linkRate: 1100},
		{name: "slow reader after a fast start", readRate: 1100},
		{name: "trickling link", linkRate: 900, wantCutBy: readerSilence},
		{name: "trickling reader", readRate: 500, window: 16 << 10, wantCutBy: readerSilence + 30*time.Second},
		{name: "stopped reader", readRate: never, window: 64 << 10, wantCutBy: readerSilence + time.Second},
		{name: "stopped reader after a fast start", readRate: never, wantCutBy: readerSilence + time.Second},
	}

	for _, protocol := range protocols {
		for _, tt := range tests {
			t.Run(protocol+"/"+tt.name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					start, result := time.Now(), make(chan error, 1)
					body := get(t, serve(t, protocol, tt.linkRate, tt.window, func(w http.ResponseWriter, _ *http.Request) {
						_, err := w.Write(data)
						result <- err
					}))

					if tt.wantCutBy == 0 {
						if got, err := io.ReadAll(paced(t.Context(), body, tt.readRate)); err != nil || len(got) != len(data) {
							t.Errorf("got %d bytes, %v; want %d", len(got), err, len(data))
						}
						return
					}

					if tt.readRate != never {
						go io.Copy(io.Discard, paced(t.Context(), body, tt.readRate))
					}
					err := <-result
					if took := time.Since(start).Truncate(time.Second); !errors.As(err, new(*Error)) || took < readerSilence || took > tt.wantCutBy {
						t.Errorf("got %v after %v, want a stall after %v to %v", err, took, readerSilence, tt.wantCutBy)
					}
				})
			})
		}
	}
}

// A laptop loses its network, or a load balancer waits for its slow client to empty a buffer.
func TestReaderMayBeSilentForFiveMinutes(t *testing.T) {
	data := make([]byte, 16<<20)
	for _, protocol := range protocols {
		for pause, wantCut := range map[time.Duration]bool{295 * time.Second: false, 302 * time.Second: true} {
			synctest.Test(t, func(t *testing.T) {
				body := get(t, serve(t, protocol, 0, 64<<10, func(w http.ResponseWriter, _ *http.Request) { w.Write(data) }))
				for _, burst := range []int64{1, 12 << 20, 1 << 20} {
					io.CopyN(io.Discard, body, burst)
					time.Sleep(pause)
				}

				if _, err := io.Copy(io.Discard, body); (err != nil) != wantCut {
					t.Errorf("%s with pauses of %v: got the error %v, want one: %v", protocol, pause, err, wantCut)
				}
			})
		}
	}
}

// net/http sends the last bytes after the handler has returned.
func TestUnreadEndOfStreamIsReset(t *testing.T) {
	const wait = readerSilence
	for _, size := range []int{200, minFrame + 200} {
		synctest.Test(t, func(t *testing.T) {
			body := get(t, serve(t, "HTTP2", 0, size-100, func(w http.ResponseWriter, _ *http.Request) {
				w.Write(make([]byte, size))
			}))

			time.Sleep(wait + time.Second)
			if _, err := io.ReadAll(body); err == nil {
				t.Errorf("a response of %d bytes is still open after %v", size, wait)
			}
		})
	}
}

func longestSilence(r io.Reader) (longest time.Duration, err error) {
	for buf := make([]byte, 32<<10); err == nil; {
		start := time.Now()
		_, err = r.Read(buf)
		longest = max(longest, time.Since(start))
	}
	return longest, err
}

func TestStreamsShareSlowLink(t *testing.T) {
	data := make([]byte, 96<<10)
	for name, tt := range map[string]struct {
		linkRate   int
		maxSilence time.Duration
	}{
		"1 Mbit/s":                  {125_000, 10 * time.Second}, // an edge gives up after 15 s
		"each stream below MinRate": {4 << 10, time.Hour},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				opened := make(chan struct{})
				client := serve(t, "HTTP2", tt.linkRate, 0, func(w http.ResponseWriter, _ *http.Request) {
					http.NewResponseController(w).Flush()
					<-opened
					w.Write(data)
				})

				var readers sync.WaitGroup
				for range 64 {
					body := get(t, client)
					readers.Go(func() {
						if silence, err := longestSilence(body); err != io.EOF || silence > tt.maxSilence {
							t.Errorf("got %v and a silence of %v, want EOF and at most %v", err, silence, tt.maxSilence)
						}
					})
				}
				close(opened)
				readers.Wait()
			})
		})
	}
}

// A revocation stops a download in this way.
func TestProgressDoesNotUndoDeadline(t *testing.T) {
	for _, protocol := range protocols {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				body := get(t, serve(t, protocol, 32<<10, 0, func(w http.ResponseWriter, _ *http.Request) {
					time.AfterFunc(10*time.Second, func() { http.NewResponseController(w).SetWriteDeadline(start) })
					w.Write(make([]byte, 1<<20))
					w.Write(make([]byte, 1<<20))
				}))

				if _, err := io.ReadAll(body); err == nil || time.Since(start) > 11*time.Second {
					t.Errorf("got %v after %v, want an error after 10s", err, time.Since(start))
				}
			})
		})
	}
}

func TestSlowReadersCostLittleAndDelayNobody(t *testing.T) {
	if testing.Short() {
		t.Skip("takes seconds")
	}

	const readers, maxEach = 1000, 128 << 10 // with the memory of the client
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}

	for _, protocol := range protocols {
		t.Run(protocol, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				data := make([]byte, 1<<20)
				client := serve(t, protocol, 0, 16<<10, func(w http.ResponseWriter, _ *http.Request) { w.Write(data) })
				before := heap()
				for range readers {
					go io.Copy(io.Discard, paced(t.Context(), io.LimitReader(get(t, client), 32<<10), 2<<10))
				}

				time.Sleep(10 * time.Second)
				if each := (heap() - before) / readers; each > maxEach {
					t.Errorf("each reader takes %d bytes, want at most %d", each, maxEach)
				}

				start := time.Now()
				if _, err := io.ReadAll(get(t, client)); err != nil || time.Since(start) > 0 {
					t.Errorf("a fast reader got %v after %v, want no error and no wait", err, time.Since(start))
				}
			})
		})
	}
}

func TestOnlyStallEndsUpload(t *testing.T) {
	for _, protocol := range protocols {
		for want, sender := range map[string]link{
			"":                              {step: 1024, pause: time.Second},
			"too slow: 30000 bytes in 1m0s": {step: 500, pause: time.Second},
			"no data for 1m0s":              {step: 1024, pause: time.Hour},
		} {
			synctest.Test(t, func(t *testing.T) {
				result := make(chan string, 1)
				client := serve(t, protocol, 0, 0, func(w http.ResponseWriter, r *http.Request) {
					defer close(result)
					if _, err := io.ReadAll(NewRequestBody(w, r, UploadSilence)); err != nil {
						result <- err.Error()
					}
				})

				sender.ctx, sender.left = t.Context(), 1<<20
				go client.Post("http://mirror.test/", "application/zip", &sender)
				if got := <-result; got != want {
					t.Errorf("%s: got the error %q, want %q", protocol, got, want)
				}
			})
		}
	}
}

func randomFile(t *testing.T, size int) (*os.File, []byte) {
	data, name := make([]byte, size), filepath.Join(t.TempDir(), "zip")
	rand.NewChaCha8([32]byte{}).Read(data)
	if err := os.WriteFile(name, data, 0o600); err != nil {
		t.Fatal(err)
	}

	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.Close() })
	return f, data
}

func TestInterruptedCopyOfFileLosesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, want := randomFile(t, 200<<10)
		body := get(t, serve(t, "HTTP1", 3000, 0, func(w http.ResponseWriter, r *http.Request) {
			http.ServeContent(w, r, "", time.Time{}, f)
		}))

		if got, err := io.ReadAll(body); err != nil || !bytes.Equal(got, want) {
			t.Errorf("got %d bytes, %v; want the %d of the file", len(got), err, len(want))
		}
	})
}
