package advisory

import (
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

const source = "https://user:secret@feeds.example/all.zip?key=secret"

// origin serves a feed without a network. Some texts make it simulate a fault.
type origin struct {
	text   atomic.Value
	bodies atomic.Int64
}

func newOrigin(text string) *origin { o := &origin{}; o.text.Store(text); return o }

func (o *origin) RoundTrip(r *http.Request) (*http.Response, error) {
	w, text := httptest.NewRecorder(), o.text.Load().(string)
	switch {
	case r.URL.Scheme == "http":
		w.WriteString(feedOf(20))
	case text == "down":
		return nil, errors.New("connection refused")
	case text == "hangs":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case text == "redirects":
		http.Redirect(w, r, "http://inner.example/", http.StatusFound)
	case r.Header.Get("If-None-Match") == keyOf(text):
		w.WriteHeader(http.StatusNotModified)
	default:
		o.bodies.Add(1)
		w.Header().Set("Etag", keyOf(text))
		w.WriteString(text)
	}
	return w.Result(), nil
}

func start(t *testing.T, c Config, sources ...string) *Feeds {
	c.Dir = filepath.Join(t.TempDir(), "advisories")
	s := Open(c)
	s.Set(sources)
	var g sync.WaitGroup
	g.Go(func() { s.Run(t.Context()) })
	t.Cleanup(g.Wait)
	synctest.Wait()
	return s
}

func pass(d time.Duration) { time.Sleep(d); synctest.Wait() }

func wantStatus(t *testing.T, s *Feeds, advisories int, failing bool) {
	t.Helper()
	if st := s.Status()[0]; st.Advisories != advisories || (st.Error != "") != failing || strings.Contains(fmt.Sprint(st), "secret") {
		t.Fatalf("status %+v, want %d advisories, failing %v", st, advisories, failing)
	}
}

func TestLastGoodCopyStays(t *testing.T) {
	for _, bad := range []string{"down", "hangs", "redirects", "", feedOf(5), feedOf(10) + "{"} {
		synctest.Test(t, func(t *testing.T) {
			var alarms atomic.Int64
			o := newOrigin(feedOf(10))
			s := start(t, Config{Transport: o, Alarm: func(string, ...any) { alarms.Add(1) }}, source)
			changes := s.Changes()
			if pass(time.Hour); o.bodies.Load() != 1 || s.Changes() != changes {
				t.Error("an unchanged feed was loaded again")
			}
			o.text.Store(bad)
			pass(time.Hour)
			wantStatus(t, s, 10, true)
			restarted := Open(s.config)
			if restarted.Set([]string{source}); len(restarted.Match(source, "example.com/m9", "v1.0.0")) != 1 {
				t.Error("the copy is not in force after a restart")
			}
			o.text.Store(feedOf(11))
			pass(time.Hour)
			wantStatus(t, s, 11, false)
			if alarms.Load() != 1 || s.Changes() == changes {
				t.Errorf("%.20q: %d alarms, %d changes", bad, alarms.Load(), s.Changes()-changes)
			}
		})
	}
}

func TestCopyFromPeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o, unused := newOrigin(feedOf(2)), newOrigin("")
		a := start(t, Config{Transport: o}, source)
		c := Config{NoUpstream: true, Transport: unused, Peers: func(_ context.Context, key, have string) iter.Seq[io.ReadCloser] {
			return func(yield func(io.ReadCloser) bool) {
				if body, err := a.Copy(key, have); err == nil {
					yield(body)
				}
			}
		}}
		b := start(t, c, source)
		wantStatus(t, b, 2, false)
		o.text.Store(feedOf(3))
		pass(urlInterval + time.Minute)
		wantStatus(t, b, 3, false)
		o.text.Store("down")
		pass(urlInterval)
		late := start(t, c, source)
		pass(time.Minute)
		wantStatus(t, b, 3, true)
		wantStatus(t, late, 3, true)
		if unused.bodies.Load() > 0 {
			t.Error("a node without upstream access fetched a URL")
		}
	})
}

func TestFileFeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := write(t, filepath.Join(t.TempDir(), "feed.json"), feedOf(1))
		s := start(t, Config{NoUpstream: true})
		if x, err := s.Load(t.Context(), "file://"+file); x.Len() != 1 || s.Status() != nil {
			t.Fatalf("Load: %v, status %v", err, s.Status())
		}
		s.Set([]string{file})
		pass(time.Second)
		write(t, file, feedOf(2))
		pass(localInterval)
		wantStatus(t, s, 2, false)
		if s.Set(nil); s.MatchAll(Rights{}, "example.com/m0", "v1.0.0") != nil {
			t.Error("a removed feed matches")
		}
		pass(2 * keepUnused)
		if left, _ := os.ReadDir(s.config.Dir); len(left) > 0 {
			t.Errorf("left on the disk: %v", left)
		}
	})
}

func TestVulnDB(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const modules = `[{"path":"example.com/m0","vulns":[{"id":"GO-2026-0","modified":"2026-01-01T00:00:00Z","fixed":"1.3.4"}]}]`
		get := func(s *Feeds, name string, status int) io.Reader {
			w := httptest.NewRecorder()
			if s.ServeVulnDB(w, httptest.NewRequest("GET", "/", nil), name, Rights{}); w.Code != status {
				t.Fatalf("%s: %d, want %d", name, w.Code, status)
			}
			return w.Body
		}
		get(start(t, Config{}), "index/db.json", 404)
		o := newOrigin(feedOf(1))
		s := start(t, Config{Transport: o, VulnDB: source})
		get(s, "index/db.json", 503)
		o.text.Store(zipOf("index/db.json", `{"modified":"2026-01-01T00:00:00Z"}`, "index/modules.json", modules, "ID/GO-2026-0.json", feedOf(1)))
		pass(time.Minute)
		wantStatus(t, s, 1, false)
		get(s, "ID/GO-2026-0.json", 200)
		for _, name := range []string{"", "ID", "ID/GO-1.json", "../index/db.json"} {
			get(s, name, 404)
		}
		z, err := gzip.NewReader(get(s, "index/modules.json.gz", 200))
		if err != nil {
			t.Fatal(err)
		}
		if b, err := io.ReadAll(z); string(b) != modules || err != nil {
			t.Errorf("got %s, %v", b, err)
		}
	})
}
