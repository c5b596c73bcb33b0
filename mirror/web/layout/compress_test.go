package layout

import (
	"compress/gzip"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
)

var longText = strings.Repeat("<p>text</p>\n", 10_000)

// sendAs returns a function that streams longText with this Content-Type.
func sendAs(contentType string) func(http.ResponseWriter, *http.Request) error {
	return func(w http.ResponseWriter, _ *http.Request) error {
		w.Header().Set("Content-Type", contentType)
		_, err := io.WriteString(w, longText)
		return err
	}
}

// fetchEncoded returns the decoded body of a response, and whether it was compressed.
func fetchEncoded(t *testing.T, h http.Handler, acceptEncoding string) (body string, compressed bool) {
	t.Helper()
	r, w := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
	r.Header.Set("Accept-Encoding", acceptEncoding)
	h.ServeHTTP(w, r)

	sent := w.Result().Header
	if sent.Get("Content-Encoding") == "" {
		return w.Body.String(), false
	}
	if sent.Get("Vary") != "Accept-Encoding" || sent.Get("Content-Length") != "" {
		t.Errorf("headers = %v, want Vary and no Content-Length", sent)
	}

	z, err := gzip.NewReader(w.Body)
	if err != nil {
		t.Fatal(err)
	}
	decoded, err := io.ReadAll(z)
	if err != nil {
		t.Fatal(err)
	}
	return string(decoded), true
}

func TestWhichResponsesAreCompressed(t *testing.T) {
	s := New(Config{})
	page := s.CompressingHandler(sendAs(htmlType))
	buffered := s.CompressingHandler(func(w http.ResponseWriter, r *http.Request) error {
		writeResponse(w, r, http.StatusOK, contentTypes[".css"], []byte(longText))
		return nil
	})

	for name, c := range map[string]struct {
		handler http.Handler
		accepts string
		want    bool
	}{
		"a streamed page":        {page, "gzip, deflate, br", true},
		"a style sheet":          {buffered, "br;q=1.0, GZIP; q=0.5", true},
		"a client without gzip":  {page, "br", false},
		"a client refusing gzip": {page, "gzip;q=0, *", false},
		"an event stream":        {s.CompressingHandler(sendAs("text/event-stream")), "gzip", false},
		"a file of a module":     {s.CompressingHandler(sendAs("text/plain; charset=utf-8")), "gzip", false},
		"a zip":                  {s.CompressingHandler(sendAs("application/zip")), "gzip", false},
		"a page with a secret":   {s.Handler(sendAs(htmlType)), "gzip", false},
	} {
		body, compressed := fetchEncoded(t, c.handler, c.accepts)
		if compressed != c.want || body != longText {
			t.Errorf("%s: compressed = %v with %d bytes, want %v with %d",
				name, compressed, len(body), c.want, len(longText))
		}
	}
}

func TestSlowClientsHoldABoundedNumberOfCompressors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, hasRead := New(Config{}), make(chan struct{})
		slow := s.CompressingHandler(func(w http.ResponseWriter, r *http.Request) error {
			defer func() { <-hasRead }()
			return sendAs(htmlType)(w, r)
		})
		for range maxCompressors {
			r := httptest.NewRequest("GET", "/", nil)
			r.Header.Set("Accept-Encoding", "gzip")
			go slow.ServeHTTP(httptest.NewRecorder(), r)
		}
		synctest.Wait()

		page := s.CompressingHandler(sendAs(htmlType))
		if body, compressed := fetchEncoded(t, page, "gzip"); compressed || body != longText {
			t.Errorf("beside slow clients: compressed = %v with %d bytes, want the plain page", compressed, len(body))
		}

		close(hasRead)
		synctest.Wait()
		if _, compressed := fetchEncoded(t, page, "gzip"); !compressed {
			t.Error("the page is not compressed after the slow clients have finished")
		}
	})
}

func TestEventsAreFlushedThroughOtherWrappers(t *testing.T) {
	for _, accepts := range []string{"gzip", ""} {
		r, sent := httptest.NewRequest("GET", "/", nil), httptest.NewRecorder()
		r.Header.Set("Accept-Encoding", accepts)
		New(Config{}).CompressingHandler(func(w http.ResponseWriter, _ *http.Request) error {
			w.Header().Set("Content-Type", "text/event-stream")
			io.WriteString(w, "event")
			err := http.NewResponseController(w).Flush()
			if err != nil || !sent.Flushed || sent.Body.String() != "event" {
				t.Errorf("accepting %q: flushed = %v with %q and %v, want the event", accepts, sent.Flushed, sent.Body, err)
			}
			return nil
		}).ServeHTTP(&countingWriter{ResponseWriter: sent}, r)
	}
}
