package s3

import (
	"bytes"
	"cmp"
	"context"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus/testutil"

	"modmirror/mirror/artifact"
	"modmirror/mirror/store/bucket"
	"modmirror/mirror/store/bucket/buckettest"
	"modmirror/mirror/store/bucket/rest"
)

// server is a bucket on loopback. Its script answers the next requests in place of the bucket.
type server struct {
	*httptest.Server
	buckettest.Handler

	mu       sync.Mutex
	script   []http.HandlerFunc // guarded by mu; nil: the bucket answers
	requests []*http.Request    // guarded by mu
}

func newServer(t *testing.T) *server {
	s := &server{Handler: buckettest.Handler{Memory: new(buckettest.Memory)}}
	s.Server = httptest.NewServer(http.HandlerFunc(s.serve))
	t.Cleanup(s.Close)
	return s
}

func (s *server) serve(w http.ResponseWriter, r *http.Request) {
	var next http.HandlerFunc
	s.mu.Lock()
	s.requests = append(s.requests, r.Clone(context.Background()))
	if len(s.script) > 0 {
		next, s.script = s.script[0], s.script[1:]
	}
	s.mu.Unlock()
	if next == nil {
		next = s.ServeHTTP
	}
	next(w, r)
}

func (s *server) next(script ...http.HandlerFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.script = script
}

// take returns the requests since the last call.
func (s *server) take() (requests []*http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	requests, s.requests = s.requests, nil
	return requests
}

func answer(status int, code string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		buckettest.WriteError(w, status, code, "as scripted")
	}
}

const testSecret = "secret-of-the-test"

func fixedKeys() map[string]string {
	return map[string]string{"AWS_ACCESS_KEY_ID": "FIXED", "AWS_SECRET_ACCESS_KEY": testSecret}
}

// open returns a client of s. No test of this package sets CloudMetadata for a client that sends
// requests.
func (s *server) open(t *testing.T, c Config) *rest.Store {
	t.Helper()
	c.Endpoint = s.URL
	if c.Env == nil {
		c.Env = fixedKeys()
	}
	store, err := Open(bucket.Address{Service: bucket.S3, Bucket: "test", Prefix: "p/"}, c)
	if err != nil {
		t.Fatal(err)
	}
	return store
}

func write(t *testing.T, file, text string) string {
	t.Helper()
	if err := cmp.Or(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	return file
}

func wantError(t *testing.T, err error, text string, classes ...error) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Fatalf("error %v, want %q", err, text)
	}
	for _, class := range []error{fs.ErrNotExist, fs.ErrPermission, artifact.ErrUnavailable, bucket.ErrExists} {
		if want := errors.Is(errors.Join(classes...), class); errors.Is(err, class) != want {
			t.Errorf("error %q matches %q: %v, want %v", err, class, !want, want)
		}
	}
}

func put(t *testing.T, store *rest.Store, name, data string) error {
	return store.Put(t.Context(), name, strings.NewReader(data), int64(len(data)))
}

func TestConformance(t *testing.T) {
	t.Run("memory", func(t *testing.T) {
		buckettest.Conform(t, func(*testing.T) bucket.Store { return new(buckettest.Memory) })
	})
	t.Run("served", func(t *testing.T) {
		buckettest.Conform(t, func(t *testing.T) bucket.Store { return newServer(t).open(t, Config{}) })
	})
}

func TestConformanceOfErrors(t *testing.T) {
	t.Parallel()
	buckettest.ConformKinds(t, func(t *testing.T, kind error) bucket.Store {
		s := newServer(t)
		s.Memory.Set("p/a", []byte("x"))
		s.Memory.Archive("p/a")

		response := map[error]http.HandlerFunc{
			bucket.ErrNoBucket: answer(404, "NoSuchBucket"),
			bucket.ErrBusy:     answer(503, "SlowDown"),
			fs.ErrPermission:   answer(403, "AccessDenied"),
		}[kind]
		s.next(slices.Repeat([]http.HandlerFunc{response}, 9)...)
		return s.open(t, Config{})
	})
}

func TestOnePlainRequestEach(t *testing.T) {
	s := newServer(t)
	store := s.open(t, Config{Encryption: "sse-kms", KMSKey: "alias/mirror"})
	if n := len(s.take()); n != 0 {
		t.Errorf("Open makes %d requests", n)
	}
	errPut, errCreate := put(t, store, "zip", strings.Repeat("z", 17<<20)), store.Create(t.Context(), "log", []byte("x"))
	writes := s.take()
	for _, r := range writes {
		for name, want := range map[string]string{"X-Amz-Content-Sha256": "UNSIGNED-PAYLOAD", "Content-Encoding": "",
			"X-Amz-Server-Side-Encryption": "aws:kms", "X-Amz-Server-Side-Encryption-Aws-Kms-Key-Id": "alias/mirror"} {
			if got := r.Header.Get(name); got != want {
				t.Errorf("%s has %s: %q, want %q", r.URL, name, got, want)
			}
		}
		if r.Header.Get("Content-Md5") == "" || !strings.Contains(r.Header.Get("Authorization"), "content-type;") {
			t.Errorf("%s lacks the MD5 that Object Lock needs, or the signed Content-Type that Ceph needs: %v", r.URL, r.Header)
		}
	}
	body, _, errGet := store.Get(t.Context(), "log")
	_, errStat := store.Stat(t.Context(), "zip")
	if err := cmp.Or(errPut, errCreate, errGet, errStat); err != nil {
		t.Fatal(err)
	}
	body.Close()
	if reads := s.take(); len(writes) != 2 || len(reads) != 2 || reads[0].URL.Path != "/test/p/log" || reads[0].Header.Get("X-Amz-Server-Side-Encryption") != "" {
		t.Errorf("writes %v, reads %v", writes, reads)
	}
	if err := put(t, s.open(t, Config{Encryption: "sse-s3"}), "a", "x"); err != nil || s.take()[0].Header.Get("X-Amz-Server-Side-Encryption") != "AES256" {
		t.Errorf("sse-s3 is not asked for (%v)", err)
	}
}

func TestAnswers(t *testing.T) {
	slow := answer(503, "SlowDown")
	unavailable, denied := []error{artifact.ErrUnavailable}, []error{artifact.ErrUnavailable, fs.ErrPermission}
	for _, c := range []struct {
		name    string
		script  []http.HandlerFunc
		text    string
		classes []error
	}{
		{"throttled twice", []http.HandlerFunc{slow, answer(429, "TooMany"), nil}, "no such object", []error{fs.ErrNotExist}},
		{"throttled for good", []http.HandlerFunc{slow, slow, slow}, "SlowDown", unavailable},
		{"missing bucket", []http.HandlerFunc{answer(404, "NoSuchBucket")}, "create the bucket", unavailable},
		{"404 of a proxy", []http.HandlerFunc{http.NotFound}, "check the endpoint", unavailable},
		{"no right to list", []http.HandlerFunc{answer(403, "AccessDenied")}, "s3:ListBucket", denied},
		{"expired", []http.HandlerFunc{answer(400, "ExpiredToken")}, "from AWS_ACCESS_KEY_ID", denied},
		{"other region", []http.HandlerFunc{func(w http.ResponseWriter, r *http.Request) {
			w.Header().Set("X-Amz-Bucket-Region", "eu-south-1")
			answer(301, "PermanentRedirect")(w, r)
		}}, "--bucket-region eu-south-1", unavailable},
		{"echoed secret", []http.HandlerFunc{func(w http.ResponseWriter, _ *http.Request) {
			http.Error(w, "bad "+testSecret+"\x1b!", http.StatusBadRequest)
		}}, "bad [redacted]", unavailable},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newServer(t)
			store := s.open(t, Config{})
			s.next(c.script...)
			_, _, err := store.Get(t.Context(), "a")
			wantError(t, err, c.text, c.classes...)
			s.next(c.script...)
			_, err = store.Stat(t.Context(), "a")
			wantError(t, err, c.text, c.classes...)
			if n := len(s.take()); n != 2*len(c.script) {
				t.Errorf("%d requests, want %d", n, 2*len(c.script))
			}
		})
	}
}

func TestPutIsRepeatedAndCounted(t *testing.T) {
	s := newServer(t)
	store := s.open(t, Config{})
	s.next(answer(503, "SlowDown"))
	r := strings.NewReader("skipped data")
	_, _ = r.Seek(8, io.SeekStart)
	if err := store.Put(t.Context(), "a", r, 4); err != nil || string(s.Memory.Bytes("p/a")) != "data" {
		t.Errorf("Put: %v, stored %q", err, s.Memory.Bytes("p/a"))
	}

	const want = `
# HELP modmirror_bucket_requests_total Requests to the bucket, including retries.
# TYPE modmirror_bucket_requests_total counter
modmirror_bucket_requests_total{operation="put",result="ok"} 1
modmirror_bucket_requests_total{operation="put",result="throttled"} 1
`
	if err := testutil.CollectAndCompare(store, strings.NewReader(want)); err != nil {
		t.Error(err)
	}

	s.next(answer(503, "SlowDown"))
	if err := store.Put(t.Context(), "b", bytes.NewBufferString("stream"), 6); err != nil || string(s.Memory.Bytes("p/b")) != "stream" {
		t.Errorf("Put of a stream: %v, stored %q", err, s.Memory.Bytes("p/b"))
	}
}

func TestCreate(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	store := s.open(t, Config{})
	answerLost := func(_ http.ResponseWriter, r *http.Request) {
		s.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	}
	s.next(answerLost)
	if err := store.Create(t.Context(), "a", []byte("x")); err != nil {
		t.Errorf("Create that finds its own write: %v", err)
	}
	s.next(answerLost)
	wantError(t, store.Create(t.Context(), "a", []byte("x")), "exists already", bucket.ErrExists)

	s.next(answerLost, nil, answer(404, "NoSuchKey"))
	wantError(t, store.Create(t.Context(), "a", []byte("x")), "create s3://test/p/a", artifact.ErrUnavailable)

	conflict := answer(409, "ConditionalRequestConflict")
	s.next(conflict)
	if err := store.Create(t.Context(), "b", []byte("x")); err != nil {
		t.Errorf("Create after a conflict with a write that failed: %v", err)
	}
	s.next(conflict, conflict, conflict)
	wantError(t, store.Create(t.Context(), "c", []byte("x")), "Conflict", artifact.ErrUnavailable)
}

func TestServersThatLackFeatures(t *testing.T) {
	s := newServer(t)
	store, lacks := s.open(t, Config{}), answer(501, "NotImplemented")
	s.next(lacks, nil, lacks, nil)
	if err := bucket.CheckConditional(t.Context(), store); !errors.Is(err, bucket.ErrUnconditional) {
		t.Errorf("CheckConditional = %v", err)
	}
	s.Memory.Set("p/a", []byte("x"))
	s.next(lacks)
	if n, err := store.Versions(t.Context(), "a"); n != 1 || err != nil {
		t.Errorf("Versions = %d, %v, want 1", n, err)
	}
	s.next(answer(404, "NoSuchKey"))
	if err := store.Delete(t.Context(), "b"); err != nil {
		t.Errorf("Delete of a missing object: %v", err)
	}
}

func TestCutBody(t *testing.T) {
	s := newServer(t)
	s.next(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Last-Modified", "Mon, 02 Jan 2006 15:04:05 GMT")
		w.Header().Set("Content-Length", "10")
		fmt.Fprint(w, "half")
	})
	body, _, err := s.open(t, Config{}).Get(t.Context(), "a")
	if err != nil {
		t.Fatal(err)
	}
	defer body.Close()
	_, err = io.ReadAll(body)
	wantError(t, err, "unexpected EOF", artifact.ErrUnavailable)
}

func TestListGoesOnAfterFailures(t *testing.T) {
	s := newServer(t)
	for i := range 3001 {
		s.Memory.Set(fmt.Sprintf("p/%04d", i), []byte("x"))
	}
	s.Memory.Set("p/0000/", []byte{})
	slow, n := answer(503, "SlowDown"), 0
	s.next(nil, slow, nil, slow, nil, slow)
	for o, err := range s.open(t, Config{}).List(t.Context(), "", "") {
		if err != nil || o.Name != fmt.Sprintf("%04d", n) {
			t.Fatalf("object %d is %+v, %v", n, o, err)
		}
		n++
	}
	if n != 3001 {
		t.Errorf("%d objects, want 3001", n)
	}
}

func TestUnsortedListFails(t *testing.T) {
	s := newServer(t)
	s.next(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<R><Contents><Key>p/b</Key></Contents><Contents><Key>p/a</Key></Contents></R>")
	})
	var err error
	for _, err = range s.open(t, Config{}).List(t.Context(), "", "") {
	}
	wantError(t, err, "out of order", artifact.ErrUnavailable)
}

func TestOwnCA(t *testing.T) {
	s := &server{Handler: buckettest.Handler{Memory: new(buckettest.Memory)}}
	s.Server = httptest.NewTLSServer(http.HandlerFunc(s.serve))
	defer s.Close()
	wantError(t, put(t, s.open(t, Config{}), "a", "x"), "--bucket-ca-file", artifact.ErrUnavailable)
	file := write(t, t.TempDir()+"/ca.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})))
	env := fixedKeys()
	env["AWS_CA_BUNDLE"] = file
	for _, c := range []Config{{CAFile: file}, {Env: env}} {
		if err := put(t, s.open(t, c), "a", "x"); err != nil {
			t.Error(err)
		}
	}
}

func TestSilentServerIsUnavailable(t *testing.T) {
	s := newServer(t)
	s.next(func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() })
	_, _, err := s.open(t, Config{Stall: time.Millisecond}).Get(t.Context(), "a")
	wantError(t, err, rest.ErrStalled.Error(), artifact.ErrUnavailable)
}

func TestEmptyKeysAreRefused(t *testing.T) {
	source := keySource{fetch: func(context.Context) (keys, error) { return keys{}, nil }}
	_, err := source.adapt().Fetch(t.Context())
	wantError(t, err, "has no keys")
}
