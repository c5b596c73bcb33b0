package gittest

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"time"
)

// Traffic counts the git commands that a repository has received over HTTPS.
type Traffic struct {
	Commands atomic.Int32
	Listings atomic.Int32 // the commands that list all branches and tags
}

// IsOwnRequest reports whether the mirror itself has sent a request of git's protocol, and not git.
func IsOwnRequest(r *http.Request) bool { return strings.HasSuffix(r.UserAgent(), " (modmirror)") }

// Watch counts the git commands for a repository, and delays each of them.
func (h *Host) Watch(repo string, delay time.Duration) *Traffic {
	traffic := new(Traffic)
	backend, _ := h.Mux.Handler(httptest.NewRequest(http.MethodGet, "/", nil))

	h.Mux.HandleFunc("/"+repo+"/info/refs", func(w http.ResponseWriter, r *http.Request) {
		traffic.Commands.Add(1)
		if r.Header.Get("Git-Protocol") == "" {
			traffic.Listings.Add(1)
		}
		time.Sleep(delay)
		backend.ServeHTTP(w, r)
	})

	h.Mux.HandleFunc("/"+repo+"/git-upload-pack", func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the backend rejects an incomplete request
		isOfFetch := !IsOwnRequest(r) && bytes.Contains(body, []byte("ref-prefix"))
		if bytes.Contains(body, []byte("command=ls-refs")) && !isOfFetch {
			traffic.Listings.Add(1)
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		backend.ServeHTTP(w, r)
	})
	return traffic
}
