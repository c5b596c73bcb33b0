package fairshare

import (
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
)

func TestStreamsAreBounded(t *testing.T) {
	entered, release := make(chan bool), make(chan struct{})
	h := LimitStreams(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
		entered <- true
		<-release
	}))
	ended := make(chan struct{}, 2*maxStreams)
	// open sends n requests that stay open, and returns how many were accepted.
	open := func(client string, proto, n int) (accepted int) {
		r := (&http.Request{ProtoMajor: proto}).WithContext(For(t.Context(), client))
		for range n {
			go func() {
				w := httptest.NewRecorder()
				if h.ServeHTTP(w, r); w.Code == http.StatusServiceUnavailable {
					entered <- false
				} else {
					ended <- struct{}{}
				}
			}()
			if <-entered {
				accepted++
			}
		}
		return accepted
	}
	total := open("greedy", 2, busyStreams+1)
	if total != busyStreams {
		t.Errorf("one client has %d open requests, want %d", total, busyStreams)
	}
	for i := range 20 {
		total += open(strconv.Itoa(i), 2, fewStreams+1)
	}
	if total != maxStreams || open("old", 1, 1) != 1 {
		t.Errorf("%d requests of HTTP/2 are open; want %d, and no limit for HTTP/1", total, maxStreams)
	}
	close(release)
	for range total + 1 {
		<-ended
	}
	if open("greedy", 2, 1) != 1 {
		t.Error("a request is refused after all others have ended")
	}
}
