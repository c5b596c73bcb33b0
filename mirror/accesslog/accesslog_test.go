package accesslog

import (
	"encoding/json"
	"io"
	"log/slog"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"modmirror/mirror/auth/private"
	"modmirror/mirror/base/report/logqueue"
	"modmirror/mirror/base/report/trace"
)

func testConfig() Config {
	return Config{Routes: []string{"/", "/sumdb/", "/pkg/", "/signin/callback"}, Log: slog.New(slog.DiscardHandler),
		Health:     new(logqueue.Health),
		Private:    private.Refused("corp.example"),
		IsUnlisted: func(path string) bool { return path == "old.example/m" },
		Identify:   func(_ *http.Request, _ time.Time, done func(string)) { done("token ci") }}
}

func request(l *Log, target string) {
	l.Handler(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		Note(r, "id-1", "zip", "hit", nil)
		_, _ = io.Copy(w, io.LimitReader(strings.NewReader("12345"), 5))
	})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", target, nil))
}

func TestPaths(t *testing.T) {
	t.Parallel()
	const private = "(private) (private) "
	for target, want := range map[string]string{
		"/example.com/%21m/@v/v1.0.0.zip?token=secret":      "/example.com/!m/@v/v1.0.0.zip example.com/M v1.0.0",
		"/uncompressed/cached-only/example.com/m/@latest":   "/uncompressed/cached-only/example.com/m/@latest example.com/m ",
		"/sumdb/sum.example/go/lookup/example.com/m@v1.0.0": "/sumdb/sum.example/go/lookup/example.com/m@v1.0.0 example.com/m v1.0.0",
		"/src/example.com/M@v1.0.0/a.go":                    "/src/example.com/M@v1.0.0/a.go example.com/M v1.0.0",

		"/src/example.com/m@v%C2%9B/%E2%80%AE": "/src/example.com/m@v?/? example.com/m v?",

		"/old.example/m/sub/@v/list":                               private,
		"/corp.example/pay/@v/list":                                private,
		"//%63orp.example//pay/@v/main.info":                       private,
		"/uncompressed/sumdb/sum.example/lookup/corp.example/x@v1": private,
		"/pkg/corp.example/pay/api":                                private,
		"/prove/corp.example/pay@v1.0.0":                           private,

		"/corp.example/Pay/@v/list":       "(other)  ",
		"/corp.example/pay":               "(other)  ",
		"/secret/example.com/m/@v/list":   "(other)  ",
		"/pkg/https://corp.example/pay":   "/pkg/...  ",
		"/sumdb/sum.example/tile/8/0/000": "/sumdb/...  ",
		"/signin/callback?code=secret":    "/signin/callback  ",
	} {
		c, ln := testConfig(), newLine(httptest.NewRequest("GET", target, nil), time.Now())
		c.redact(ln)
		if got := ln.Path + " " + ln.Module + " " + ln.Version; got != want {
			t.Errorf("%s is logged as %q, want %q", target, got, want)
		}
	}
}

func TestLineHasTotalOfEachStep(t *testing.T) {
	t.Parallel()
	steps := []trace.Step{
		{Kind: trace.Retry, Took: time.Second},
		{Kind: trace.Node, Node: "n2", Took: 2500 * time.Millisecond},
		{Kind: trace.Retry, Took: time.Second},
		{Kind: trace.Other, Took: time.Microsecond},
	}
	if got, want := secondsOf(steps), map[string]float64{"retry": 2, "node n2": 2.5}; !maps.Equal(got, want) {
		t.Errorf("steps = %v, want %v", got, want)
	}
}

func TestRotation(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := testConfig()
		c.File = filepath.Join(t.TempDir(), "access.log")
		l, err := Open(c)
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		rename := func() error { return os.Rename(c.File, c.File+".1") }
		for i, rotate := range []func() error{
			rename,
			func() error { _ = rename(); return os.WriteFile(c.File, nil, 0o600) },
			func() error { return os.Truncate(c.File, 0) },
			func() error { return os.Remove(c.File) },
		} {
			if err := rotate(); err != nil {
				t.Fatal(err)
			}
			request(l, "/example.com/m/@v/v1.0.0.zip")
			synctest.Wait()
			var got line
			b, _ := os.ReadFile(c.File)
			want := line{Time: time.Now().UTC(), Client: "token ci", Address: "192.0.2.1", Method: "GET",
				Path: "/example.com/m/@v/v1.0.0.zip", Module: "example.com/m", Version: "v1.0.0", Class: "zip",
				Status: 200, Outcome: "hit", Bytes: 5, ID: "id-1"}
			if err := json.Unmarshal(b, &got); err != nil || !reflect.DeepEqual(got, want) {
				t.Errorf("after rotation %d, the file has %q (%v)", i, b, err)
			}
		}
	})
}

// Every request is either written or counted, and none waits for a file that hangs.
func TestSlowFileDelaysNoRequest(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := testConfig()
		r, w := io.Pipe()
		l := start(c, w)
		const requests = maxQueued + 1000
		for range requests {
			request(l, "/")
		}
		l.Close() // gives up
		written, _ := io.ReadAll(r)
		lines, dropped := strings.Count(string(written), "\n"), int(c.Health.Dropped())
		if dropped == 0 || lines+dropped != requests {
			t.Errorf("%d lines are written and %d dropped, of %d", lines, dropped, requests)
		}
	})
}

// The mirror copies with large buffers only if the writer has no ReadFrom, as with HTTP/2.
func TestReadFromIsOfferedOnlyIfTheServerHasIt(t *testing.T) {
	t.Parallel()
	c := testConfig()
	c.File = filepath.Join(t.TempDir(), "log")
	l, err := Open(c)
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	type withSendfile struct {
		http.ResponseWriter
		io.ReaderFrom
	}
	plain := httptest.NewRecorder()
	for out, want := range map[http.ResponseWriter]bool{plain: false, withSendfile{ResponseWriter: plain}: true} {
		l.Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			if _, got := w.(io.ReaderFrom); got != want {
				t.Errorf("for a %T, ReadFrom is offered: %v", out, got)
			}
		})).ServeHTTP(out, httptest.NewRequest("GET", "/", nil))
	}
}

func TestClosedStandardOutputEndsNoProcess(t *testing.T) {
	t.Parallel()
	const child = "ACCESSLOG_TEST_CHILD"
	if os.Getenv(child) != "" {
		out, _ := openOutput("-")
		if _, err := out.Write([]byte("line\n")); err == nil {
			t.Fatal("a write without a reader has worked")
		}
		return
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	r.Close()
	cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	cmd.Env, cmd.Stdout = append(os.Environ(), child+"=1"), w
	if err := cmd.Run(); err != nil {
		t.Errorf("the process has ended with %v", err)
	}
}

type goneClient struct{ http.ResponseWriter }

func (goneClient) Write([]byte) (int, error) { return 2, io.ErrClosedPipe }

func TestCutOffResponseIsMarked(t *testing.T) {
	t.Parallel()
	w := &recorder{ResponseWriter: goneClient{}, line: new(line)}
	_, _ = io.WriteString(w, "a feed")

	if w.line.Outcome != "gone" || w.line.Bytes != 2 {
		t.Errorf("got the outcome %q after %d bytes, want gone after 2", w.line.Outcome, w.line.Bytes)
	}
}
