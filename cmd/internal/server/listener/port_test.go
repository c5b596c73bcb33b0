package listener

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// While a node opens, its process is healthy but not ready, and the answer says why.
func TestFrontWhileOpening(t *testing.T) {
	var f Port
	get := func(path string) (int, string) {
		w := httptest.NewRecorder()
		f.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
		if w.Code != 200 && (w.Header().Get("Retry-After") == "" || w.Header().Get("Cache-Control") != "no-store") {
			t.Errorf("%s: headers %v", path, w.Header())
		}
		return w.Code, w.Body.String()
	}
	if code, body := get("/healthz"); code != 200 || body != "ok\n" {
		t.Errorf("/healthz: %d %q", code, body)
	}
	for _, path := range []string{"/readyz", "/example.com/m/@v/list"} {
		if code, body := get(path); code != 503 || body != "this mirror is starting: opening its files\n" {
			t.Errorf("%s: %d %q", path, code, body)
		}
	}
	f.Waiting("it looks for %d others", 2)
	f.SetLastError(errors.New("they refuse it"))
	if code, body := get("/readyz"); code != 503 || !strings.Contains(body, "looks for 2 others") || !strings.Contains(body, "last: they refuse it") {
		t.Errorf("with a hurdle: %d %q", code, body)
	}
	f.Waiting("it waits: %v", errors.New("dial tcp 10.1.2.3:3001: connection refused"))
	f.SetLastError(errors.New("refused by the node at b.example.com:3001: run modmirror cluster remove n3"))
	if _, body := get("/example.com/m/@v/list"); strings.Contains(body, ":3001") || !strings.Contains(body, "run modmirror cluster remove n3\n") {
		t.Errorf("addresses of other nodes: %q", body)
	}
	f.Waiting("it goes on")
	if _, body := get("/readyz"); strings.Contains(body, "last:") {
		t.Errorf("after the hurdle: %q", body)
	}
}

func TestHeldRequestsWaitForOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p Port
		p.Hold(time.Minute)
		get := func(path string, status int, after time.Duration) {
			w, began := httptest.NewRecorder(), time.Now()
			p.ServeHTTP(w, httptest.NewRequest("GET", path, nil))
			if took := time.Since(began); w.Code != status || took != after {
				t.Errorf("%s: %d after %v, want %d after %v", path, w.Code, took, status, after)
			}
		}

		get("/readyz", 503, 0)
		get("/example.com/m/@v/list", 503, time.Minute)
		time.AfterFunc(time.Second, func() { p.Open(http.NotFoundHandler()) })
		get("/example.com/m/@v/list", 404, time.Second)
	})
}

func TestConnectionsLeaveFilesForTheStore(t *testing.T) {
	for files, want := range map[uint64]uint64{256: 48, 512: 192, 1024: 576, 4096: 2880} {
		if got := connectionsFor(files); got != want {
			t.Errorf("connectionsFor(%d) = %d, want %d", files, got, want)
		}
	}
}
