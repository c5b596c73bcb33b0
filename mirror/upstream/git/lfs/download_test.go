package lfs

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"modmirror/mirror/base/retry"
)

// fakeServer is an LFS server without a network. A test may replace its two handlers.
type fakeServer struct {
	t        *testing.T
	objects  []Object
	contents map[string]string // by OID
	linkBase string

	batch  func(w http.ResponseWriter, asked []Object)
	object http.HandlerFunc

	mu                 sync.Mutex // serializes the requests
	batches, downloads int
}

func newFakeServer(t *testing.T, count int) *fakeServer {
	s := &fakeServer{t: t, contents: map[string]string{}, linkBase: "https://cdn.test/"}
	s.batch, s.object = s.serveLinks, s.serveObject
	for i := range count {
		content := strings.Repeat(fmt.Sprintln("object", i), 20)
		o := Object{OID: fmt.Sprintf("%x", sha256.Sum256([]byte(content))), Size: int64(len(content))}
		s.objects, s.contents[o.OID] = append(s.objects, o), content
	}
	return s
}

func (s *fakeServer) RoundTrip(r *http.Request) (*http.Response, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	w := httptest.NewRecorder()
	if r.Method == http.MethodGet {
		s.downloads++
		s.object(w, r)
		return w.Result(), nil
	}

	var request batchRequest
	if err := json.NewDecoder(r.Body).Decode(&request); err != nil {
		return nil, err
	}
	s.batches++
	s.batch(w, request.Objects)
	return w.Result(), nil
}

func (s *fakeServer) serveLinks(w http.ResponseWriter, asked []Object) {
	var results []string
	for _, o := range asked {
		result := fmt.Sprintf(`"actions": {"download": {"href": %q}}`, s.linkBase+o.OID)
		if s.contents[o.OID] == "" {
			result = `"error": {"code": 404}`
		}
		results = append(results, fmt.Sprintf(`{"oid": %q, %s}`, o.OID, result))
	}
	fmt.Fprintf(w, `{"objects": [%s]}`, strings.Join(results, ","))
}

func (s *fakeServer) content(r *http.Request) string { return s.contents[path.Base(r.URL.Path)] }

func (s *fakeServer) serveObject(w http.ResponseWriter, r *http.Request) {
	io.WriteString(w, s.content(r))
}

func (s *fakeServer) newDownload() *Download {
	file, err := os.Create(filepath.Join(s.t.TempDir(), "objects"))
	if err != nil {
		s.t.Fatal(err)
	}
	s.t.Cleanup(func() { file.Close() })
	return NewDownload(file, s.objects)
}

func (s *fakeServer) server() (*Server, error) {
	return &Server{
		Link:       Link{Href: "https://git.test/a.git/info/lfs"},
		Repository: &url.URL{Scheme: "https", Host: "git.test"},
		Transport:  s,
		Conceal:    func(message string) string { return message },
	}, nil
}

// wantContents continues a download, which must then have all objects.
func (s *fakeServer) wantContents(d *Download) {
	s.t.Helper()
	if err := d.Continue(s.t.Context(), s.server); err != nil {
		s.t.Fatal(err)
	}
	for _, o := range s.objects {
		if got, _ := io.ReadAll(d.Content(o)); string(got) != s.contents[o.OID] {
			s.t.Fatalf("got %q, want %q", got, s.contents[o.OID])
		}
	}
}

func causeOf(err error) Cause {
	if e, ok := errors.AsType[*ObjectError](err); ok {
		return e.Cause
	}
	return 0
}

func compressed(text string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	io.WriteString(w, text)
	w.Close()
	return b.Bytes()
}

func TestNothingIsDownloadedIfTheLastObjectIsMissing(t *testing.T) {
	s := newFakeServer(t, maxLinks+150)
	last := s.objects[len(s.objects)-1]
	delete(s.contents, last.OID)

	err := s.newDownload().Continue(t.Context(), s.server)
	if e, ok := errors.AsType[*ObjectError](err); !ok || e.OID != last.OID || e.Cause != Missing {
		t.Errorf("got %v, want the last object to be missing", err)
	}
	if s.downloads != 0 {
		t.Errorf("%d downloads, want none", s.downloads)
	}
}

func TestOnlyLinksBeyondTheLimitAreRequestedTwice(t *testing.T) {
	for count, want := range map[int]int{maxLinks: 10, maxLinks + 150: 14} {
		s := newFakeServer(t, count)
		s.wantContents(s.newDownload())
		if s.batches != want || s.downloads != count {
			t.Errorf("%d batches and %d downloads, want %d and %d", s.batches, s.downloads, want, count)
		}
	}
}

func TestRateLimitOfBatchesDoesNotStopTheFirstDownloads(t *testing.T) {
	s := newFakeServer(t, 150)
	s.batch = func(w http.ResponseWriter, asked []Object) {
		if s.batches > 1 {
			w.WriteHeader(http.StatusTooManyRequests)
			return
		}
		s.serveLinks(w, asked)
	}

	d := s.newDownload()
	if err := d.Continue(t.Context(), s.server); retry.Of(err) == nil || s.downloads != 100 {
		t.Fatalf("got %v after %d downloads, want a transient error after 100", err, s.downloads)
	}

	s.batch = s.serveLinks
	s.wantContents(d)
	if s.downloads != 150 {
		t.Errorf("%d downloads, want 150", s.downloads)
	}
}

func TestBatchIsHalvedUntilTheServerTakesIt(t *testing.T) {
	s := newFakeServer(t, 120)
	s.batch = func(w http.ResponseWriter, asked []Object) {
		if len(asked) > 30 {
			w.WriteHeader(http.StatusRequestEntityTooLarge)
			return
		}
		s.serveLinks(w, asked)
	}

	s.wantContents(s.newDownload())
	if s.batches != 2+5 {
		t.Errorf("%d batch requests, want 2 that are too large, and 5 of 25 objects", s.batches)
	}
}

func TestFailuresOfABatch(t *testing.T) {
	for name, tt := range map[string]struct {
		status      int
		body, text  string
		isPage      bool
		want        Cause
		isTransient bool
	}{
		"refusal":            {status: 403, body: `{"message": "over the quota"}`, text: "over the quota", want: Refused},
		"wrong credential":   {status: 401, want: Refused},
		"bandwidth limit":    {status: 509, text: "quota", want: Refused},
		"limit of an object": {status: 200, body: `{"objects": [{"oid": "OID", "error": {"code": 509}}]}`, text: "quota", want: Refused},
		"wrong size":         {status: 200, body: `{"objects": [{"oid": "OID", "error": {"code": 422}}]}`, want: Damaged},
		"no action":          {status: 200, body: `{"objects": [{"oid": "OID"}]}`, want: Missing},
		"no LFS server":      {status: 404},
		"not implemented":    {status: 501},
		"a firewall's page":  {status: 403, isPage: true},
		"a login page":       {status: 200, body: "<html>", text: "as an LFS server"},
		"other JSON":         {status: 200, body: "{}", text: "as an LFS server"},
		"always too large":   {status: 413},
		"outage":             {status: 503, isTransient: true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFakeServer(t, 1)
			s.batch = func(w http.ResponseWriter, asked []Object) {
				if tt.isPage {
					w.Header().Set("Content-Type", "text/html; charset=utf-8")
				}
				w.WriteHeader(tt.status)
				io.WriteString(w, strings.ReplaceAll(tt.body, "OID", asked[0].OID))
			}

			err := s.newDownload().Continue(t.Context(), s.server)
			if err == nil || !strings.Contains(err.Error(), tt.text) {
				t.Fatalf("got %v, want an error with %q", err, tt.text)
			}
			if got, isTransient := causeOf(err), retry.Of(err) != nil; got != tt.want || isTransient != tt.isTransient {
				t.Errorf("cause %d, transient %t, want %d and %t: %v", got, isTransient, tt.want, tt.isTransient, err)
			}
		})
	}
}

func TestObjectStartsAgainIfTheServerCannotContinueIt(t *testing.T) {
	for name, respond := range map[string]func(w http.ResponseWriter, content string){
		"416": func(w http.ResponseWriter, _ string) { w.WriteHeader(http.StatusRequestedRangeNotSatisfiable) },
		"another range": func(w http.ResponseWriter, content string) {
			w.WriteHeader(http.StatusPartialContent)
			io.WriteString(w, content)
		},
		"a range of the compressed object": func(w http.ResponseWriter, content string) {
			w.Header().Set("Content-Encoding", "gzip")
			w.WriteHeader(http.StatusPartialContent)
			w.Write(compressed(content)[10:])
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFakeServer(t, 1)
			s.object = func(w http.ResponseWriter, r *http.Request) {
				switch {
				case s.downloads == 1:
					io.WriteString(w, s.content(r)[:10])
				case r.Header.Get("Range") != "":
					respond(w, s.content(r))
				default:
					s.serveObject(w, r)
				}
			}

			d := s.newDownload()
			if err := d.Continue(t.Context(), s.server); retry.Of(err) == nil {
				t.Fatalf("got %v, want a transient error", err)
			}
			s.wantContents(d)
			if d.Kept() != s.objects[0].Size {
				t.Errorf("Kept() = %d, want %d", d.Kept(), s.objects[0].Size)
			}
		})
	}
}

func TestCompressedObjectIsDecodedWithinItsSize(t *testing.T) {
	for name, tt := range map[string]struct {
		body func(content string) []byte
		want Cause
	}{
		"the object":     {body: compressed},
		"a bomb":         {body: func(string) []byte { return compressed(strings.Repeat("0", 1<<20)) }, want: Damaged},
		"too short":      {body: func(content string) []byte { return compressed(content[1:]) }, want: Damaged},
		"no gzip at all": {body: func(content string) []byte { return []byte(content) }, want: Damaged},
	} {
		t.Run(name, func(t *testing.T) {
			s := newFakeServer(t, 1)
			s.object = func(w http.ResponseWriter, r *http.Request) {
				body := tt.body(s.content(r))
				w.Header().Set("Content-Encoding", "gzip")
				w.Header().Set("Content-Length", fmt.Sprint(len(body)))
				w.Write(body)
			}

			d := s.newDownload()
			if tt.want == 0 {
				s.wantContents(d)
			} else if err := d.Continue(t.Context(), s.server); causeOf(err) != tt.want {
				t.Errorf("got %v, want a damaged object", err)
			}
			if d.Kept() > s.objects[0].Size {
				t.Errorf("%d bytes were written, more than the object has", d.Kept())
			}
		})
	}
}

func TestHTTPLinkNeedsPlainHTTP(t *testing.T) {
	s := newFakeServer(t, 1)
	s.linkBase = "http://git.test/"
	s.object = func(w http.ResponseWriter, r *http.Request) {
		if got := r.Header.Get("Authorization"); got != "" {
			t.Errorf("the credential for https went over http: %q", got)
		}
		s.serveObject(w, r)
	}
	server, _ := s.server()
	server.Authorization = "Basic secret"
	locate := func() (*Server, error) { return server, nil }

	err := s.newDownload().Continue(t.Context(), locate)
	if err == nil || !strings.Contains(err.Error(), "`plain-http: true`") || causeOf(err) != 0 {
		t.Errorf("got %v, want advice for plain-http, and no fault of the object", err)
	}

	server.PlainHTTP = true
	if err := s.newDownload().Continue(t.Context(), locate); err != nil {
		t.Error(err)
	}
}
