package otlp

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	tracepb "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/protobuf/proto"

	"modmirror/mirror/base/report/requests"
	"modmirror/mirror/base/report/trace"
)

// site is an exporter with a collector in memory, for the fake clock.
type site struct {
	*Exporter
	t    *testing.T
	stop func() // ends Run, and waits for it
	log  bytes.Buffer

	mu      sync.Mutex
	respond http.HandlerFunc // nil accepts an export
	exports []export
}

type export struct {
	at     time.Time
	header http.Header
	spans  []*tracepb.Span
}

// newSite returns when the collector has accepted the empty first export.
func newSite(t *testing.T, headerFile string) *site {
	return newSiteWith(t, Target{URL: "http://collector/v1/traces?key=querysecret"}, headerFile)
}

func newSiteWith(t *testing.T, target Target, headerFile string) *site {
	s := &site{Exporter: NewExporter(), t: t}
	ctx, cancel := context.WithCancel(t.Context())
	var g sync.WaitGroup
	g.Go(func() {
		s.Run(ctx, Config{
			Target: target, HeaderFile: headerFile, Transport: s,
			Redact: func(path string) string { return path }, Log: slog.New(slog.NewTextHandler(&s.log, nil)),
		})
	})
	s.stop = func() { cancel(); g.Wait() }
	t.Cleanup(s.stop)

	if got := s.take(); len(got) != 1 || len(got[0].spans) != 0 {
		t.Fatalf("got %d exports at the start, want an empty one", len(got))
	}
	return s
}

func (s *site) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Header.Get("Content-Encoding") == "gzip" {
		r.Body, _ = gzip.NewReader(r.Body)
	}
	body, _ := io.ReadAll(r.Body)
	var data tracepb.TracesData
	if err := proto.Unmarshal(body, &data); err != nil || r.URL.Host != "collector" {
		s.t.Errorf("request to %s: %v", r.URL, err)
		return nil, io.EOF
	}

	s.mu.Lock()
	s.exports = append(s.exports, export{time.Now(), r.Header, data.ResourceSpans[0].ScopeSpans[0].Spans})
	respond := s.respond
	s.mu.Unlock()

	w := httptest.NewRecorder()
	if respond != nil {
		respond(w, r)
	}
	if err := r.Context().Err(); err != nil {
		return nil, err
	}
	return w.Result(), nil
}

func (s *site) respondWith(h http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.respond = h
}

// take returns the exports since its last call.
func (s *site) take() []export {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	exports := s.exports
	s.exports = nil
	return exports
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func respond(status int, body string, header ...string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		for pair := range slices.Chunk(header, 2) {
			w.Header().Set(pair[0], pair[1])
		}
		w.WriteHeader(status)
		fmt.Fprint(w, body)
	}
}

func entry(id string, steps ...trace.Step) requests.Entry {
	e := requests.Entry{Origin: trace.Origin{ID: id}, Start: time.Now(), Method: "GET", Path: "/", Steps: steps}
	for _, s := range steps {
		e.Took += s.Took
	}
	return e
}

func TestResponseDecidesAboutRetry(t *testing.T) {
	// ExportTraceServiceResponse{partial_success: {error_message: "no", rejected_spans: 5}}
	const partial = "\x0a\x06\x12\x02no\x08\x05"
	for name, tt := range map[string]struct {
		respond    http.HandlerFunc
		retryAfter time.Duration // 0 for no retry
		dropped    int64
		log        string
	}{
		"success":         {respond: respond(200, "")},
		"a warning":       {respond: respond(200, "\x0a\x04\x12\x02no")},
		"partial success": {respond: respond(200, partial), dropped: 1, log: "rejected spans (5)"},
		"429":             {respond: respond(429, "", "Retry-After", "20"), retryAfter: 20 * time.Second, log: "429"},
		"502":             {respond: respond(502, ""), retryAfter: time.Second, log: "502"},
		"503":             {respond: respond(503, ""), retryAfter: time.Second, log: "503"},
		"504":             {respond: respond(504, ""), retryAfter: time.Second, log: "504"},
		"a timeout":       {respond: hang, retryAfter: sendTimeout + time.Second, log: "check the collector"},
		"400":             {respond: respond(400, ""), dropped: 1, log: "400"},
		"401":             {respond: respond(401, "bodysecret"), dropped: 1, log: "--otlp-header-file"},
		"500":             {respond: respond(500, ""), dropped: 1, log: "500"},
		"a redirect":      {respond: respond(307, "", "Location", "http://other/"), dropped: 1, log: "307"},
		"a web page":      {respond: respond(200, "", "Content-Type", "text/html"), dropped: 1, log: "4318"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, "")
				s.respondWith(tt.respond)
				s.Add(entry("a"), true)
				first := s.take()[0]
				s.respondWith(nil)
				time.Sleep(2 * retryFor)

				var retryAfter time.Duration
				for _, e := range s.take() {
					if len(e.spans) > 0 && e.spans[0].Name == "GET" {
						retryAfter = e.at.Sub(first.at)
					}
				}
				const jitter = time.Second / 2
				if retryAfter < tt.retryAfter || retryAfter >= tt.retryAfter+jitter || s.Dropped() != tt.dropped {
					t.Errorf("retried after %v, and dropped %d; want %v and %d", retryAfter, s.Dropped(), tt.retryAfter, tt.dropped)
				}
				if s.IsFailing() {
					t.Error("the failure lasts, although the collector works again")
				}
				if log := s.log.String(); !strings.Contains(log, tt.log) || strings.Contains(log, "secret") {
					t.Errorf("log = %q, want %q and no secret", log, tt.log)
				}
			})
		})
	}
}

func TestLongRetryAfterHoldsBackNextBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "")
		s.respondWith(respond(429, "", "Retry-After", "300"))
		s.Add(entry("a"), true)
		s.take()
		s.Add(entry("b"), true)

		time.Sleep(299 * time.Second)
		if got := s.take(); len(got) != 0 || s.Dropped() != 1 {
			t.Errorf("got %d exports and %d drops, want 0 and 1", len(got), s.Dropped())
		}
	})
}

func TestHangingCollectorDelaysNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "")
		s.respondWith(hang)
		began := time.Now()
		const flood = 5 * maxQueued
		for range flood {
			s.Add(entry("a"), true)
		}
		if time.Since(began) > 0 || s.Dropped() < flood-maxQueued-maxBatch {
			t.Errorf("adding took %v, with %d drops", time.Since(began), s.Dropped())
		}

		time.Sleep(time.Hour)
		synctest.Wait()
		if s.Dropped() != flood || !s.IsFailing() || strings.Count(s.log.String(), "\n") != 1 {
			t.Errorf("dropped %d of %d, IsFailing = %v, log:\n%s", s.Dropped(), flood, s.IsFailing(), &s.log)
		}
	})
}

func TestShutdownFlushesButDoesNotWait(t *testing.T) {
	for name, tt := range map[string]struct {
		respond http.HandlerFunc
		after   time.Duration
		exports int
		took    time.Duration
	}{
		"a healthy collector":             {nil, 0, 2, 0},
		"a collector that begins to hang": {hang, 0, 1, flushWait},
		"a collector that has timed out":  {hang, 15 * time.Second, 2, 0},
		"a busy collector":                {respond(503, "", "Retry-After", "3600"), 0, 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, "")
				s.respondWith(tt.respond)
				s.Add(entry("a"), true)
				synctest.Wait()
				s.Add(entry("b"), true)
				time.Sleep(tt.after)

				began := time.Now()
				s.stop()
				if took, exports := time.Since(began), len(s.take()); took != tt.took || exports != tt.exports {
					t.Errorf("took %v with %d exports, want %v and %d", took, exports, tt.took, tt.exports)
				}
			})
		})
	}
}

func TestSampledRequestsDisplaceNoSlowOne(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSite(t, "")
		s.respondWith(hang)
		for range 3 * maxQueued {
			s.Add(entry("sampled"), false)
		}
		s.take()
		slow := entry("slow")
		s.Add(slow, true)

		s.respondWith(nil)
		time.Sleep(retryFor)
		isSlow := func(s *tracepb.Span) bool { return hex.EncodeToString(s.TraceId) == slow.TraceID() }
		if next := s.take()[1]; !slices.ContainsFunc(next.spans, isSlow) {
			t.Error("the slow request is not in the first batch after the retry")
		}
	})
}

func TestHeaderFileIsReadAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "headers")
		s := newSite(t, file)
		for _, tt := range [][2]string{{"Api-Key: old", "old"}, {"api-key: new", "new"}, {"", "new"}} {
			if err := os.WriteFile(file, []byte(tt[0]), 0o600); err != nil {
				t.Fatal(err)
			}
			s.Add(entry("a"), true)
			time.Sleep(time.Second)
			if got := s.take()[0].header.Get("Api-Key"); got != tt[1] {
				t.Errorf("with the file %q, the header is %q, want %q", tt[0], got, tt[1])
			}
		}
	})
}

// The real receiver accepts an empty export before its pipeline sees it.
func TestCollectorThatRefusesEverySpanNeverWorks(t *testing.T) {
	for name, refuse := range map[string]http.HandlerFunc{
		"400":             respond(400, ""),
		"503":             respond(503, ""),
		"a timeout":       hang,
		"partial success": respond(200, "\x0a\x02\x08\x01"),
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newSite(t, "")
				s.respondWith(func(w http.ResponseWriter, r *http.Request) {
					if len(s.exports[len(s.exports)-1].spans) > 0 {
						refuse(w, r)
					}
				})
				s.Add(entry("a"), true)
				time.Sleep(time.Hour)
				synctest.Wait()
				if log := s.log.String(); !s.IsFailing() || strings.Contains(log, "exported again") || s.Dropped() != 1 {
					t.Errorf("IsFailing = %v with %d drops, want true with 1; log:\n%s", s.IsFailing(), s.Dropped(), log)
				}

				s.respondWith(nil)
				time.Sleep(retryFor)
				if s.IsFailing() {
					t.Error("an idle node does not notice that the collector works again")
				}
			})
		})
	}
}

func TestSpansReachWhicheverPathExists(t *testing.T) {
	for _, path := range []string{"/own/v1/traces", "/own"} {
		synctest.Test(t, func(t *testing.T) {
			target := Target{URL: "http://collector/own/v1/traces", OtherURL: "http://collector/own", Gzip: true}
			s := newSiteWith(t, target, "")
			s.respondWith(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != path {
					w.WriteHeader(http.StatusNotFound)
				}
			})
			s.Add(entry("a"), true)
			time.Sleep(time.Second)
			s.take()

			s.Add(entry("b"), true)
			got := s.take()
			if len(got) != 1 || got[0].header.Get("Content-Encoding") != "gzip" || s.IsFailing() || s.Dropped() != 0 {
				t.Errorf("%s: got %d exports and %d drops, want one with gzip and no drop", path, len(got), s.Dropped())
			}
		})
	}
}
