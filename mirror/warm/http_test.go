package warm

import (
	"context"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
)

func TestCallerBehindBalancer(t *testing.T) {
	const caller = "203.0.113.5"
	got := ""
	h := &Handler{
		Get: func(_ context.Context, r *http.Request, _ artifact.Request) (*mirror.Content, error) {
			got = r.Header.Get("X-Forwarded-For")
			return nil, fs.ErrNotExist
		},
		May:       func(*http.Request, string) error { return nil },
		SendError: func(_ http.ResponseWriter, _ *http.Request, err error) { t.Error(err) },
	}
	r := httptest.NewRequest(http.MethodPost, Path, strings.NewReader("a.example/m@v1.0.0"))
	r.Header.Set("X-Forwarded-For", caller)
	if h.ServeHTTP(httptest.NewRecorder(), r); got != caller {
		t.Errorf("the mirror sees the client %q, want %q", got, caller)
	}
}

func TestRevokedCallerGetsNoReport(t *testing.T) {
	var revoked, sent error
	h := &Handler{
		Get: func(_ context.Context, _ *http.Request, _ artifact.Request) (*mirror.Content, error) {
			revoked = artifact.ErrLogin
			return contentOf(""), nil
		},
		May:       func(*http.Request, string) error { return revoked },
		SendError: func(_ http.ResponseWriter, _ *http.Request, err error) { sent = err },
	}
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodPost, Path, strings.NewReader("a.example/m v1.0.0")))
	if sent != artifact.ErrLogin || w.Body.Len() > 0 {
		t.Errorf("got %q, %v, want only the refusal", w.Body, sent)
	}
}

type textFile struct{ *strings.Reader }

func (textFile) Close() error { return nil }

func contentOf(text string) *mirror.Content {
	return &mirror.Content{File: textFile{strings.NewReader(text)}, Size: int64(len(text))}
}
