package stall

import (
	"io"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/base/task"
)

func TestDrainCutsOffAReaderAfterAMinuteOfSilence(t *testing.T) {
	data := make([]byte, 1<<20)
	for _, protocol := range protocols {
		for name, tt := range map[string]struct {
			drainAt, pause time.Duration
			wantCut        bool
		}{
			"shorter pauses":              {0, 55 * time.Second, false},
			"a longer pause":              {0, 63 * time.Second, true},
			"the pause has begun earlier": {2 * time.Minute, 2*time.Minute + 3*time.Second, true},
		} {
			t.Run(protocol+"/"+name, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					body := get(t, serve(t, protocol, 0, 64<<10, func(w http.ResponseWriter, r *http.Request) {
						drain := r.Context().Value(connKey{}).(*Conn).drain
						drain.Unacked = func(net.Conn) int { return 0 }
						time.AfterFunc(tt.drainAt, func() { drain.Active.Store(true) })
						t.Cleanup(func() { drain.Active.Store(false) })
						w.Write(data)
					}))

					time.Sleep(tt.pause)
					if !tt.wantCut {
						io.CopyN(io.Discard, body, 256<<10)
						time.Sleep(tt.pause)
					}
					if _, err := io.Copy(io.Discard, body); (err != nil) != tt.wantCut {
						t.Errorf("got the error %v, want one: %v", err, tt.wantCut)
					}
				})
			})
		}
	}
}

func TestDrainKeepsTheSocketWhileItsClientReads(t *testing.T) {
	const drainTimeout = 10 * time.Minute
	for name, tt := range map[string]struct {
		queued, rate int // the kernel's bytes, and how many it delivers in a second
		frames       int // the client sends one every 30 s, the first before Close
		hangsUp      bool
		want         time.Duration
	}{
		"an idle client":               {},
		"an idle client has vanished":  {queued: 70},
		"a steady download":            {queued: 200_000, rate: 1000, want: 200 * time.Second},
		"the reader has vanished":      {queued: 200_000, want: time.Minute},
		"the reader has given up":      {queued: 200_000, hangsUp: true},
		"a TCP proxy has the rest":     {frames: 5, hangsUp: true, want: 2 * time.Minute},
		"the proxy's client vanishes":  {frames: 2, want: 90 * time.Second},
		"the drain's timeout ends all": {queued: 200_000, rate: 1, want: drainTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				near, client := net.Pipe()
				c, start := NewConn(near), time.Now()
				drain := &Drain{Unacked: func(net.Conn) int { return max(tt.queued-tt.rate*int(time.Since(start).Seconds()), 0) }}
				c.Join(drain)

				// A request from before the drain is no sign of a running download.
				go client.Write([]byte{1})
				c.Read(make([]byte, 1))
				drain.Active.Store(true)
				time.AfterFunc(drainTimeout, func() { drain.Active.Store(false) })

				go func() {
					for i := range tt.frames {
						task.Sleep(t.Context(), time.Duration(min(i, 1))*30*time.Second)
						client.Write([]byte{1})
					}
					if tt.hangsUp {
						client.Close()
					}
				}()
				if tt.frames > 0 {
					c.Read(make([]byte, 1))
				}

				c.Close()
				for drain.Open.Load() > 0 {
					time.Sleep(100 * time.Millisecond)
				}
				if got := time.Since(start).Round(time.Second); got != tt.want {
					t.Errorf("the socket stayed open for %v, want %v", got, tt.want)
				}
				if _, err := near.Write([]byte{1}); err == nil {
					t.Error("the socket is still open")
				}
			})
		})
	}
}
