package mirror

import (
	"net/http"
	"net/http/httptest"
	"strings"

	"golang.org/x/mod/module"
)

const (
	MaxHot   = maxHot
	BodyWait = bodyWait
)

var ErrMethod = errMethod

func (m *Mirror) Config() *Config { return &m.config }

func (t *Traffic) Serving() int64 { return t.serving.Load() }

func (m *Mirror) HotBytes() int64 { return m.hot.Bytes() }

func (m *Mirror) HotEntries() int {
	n, _ := m.hot.Size()
	return int(n)
}

// PutHotInfo caches an info, as if it had been served.
func (m *Mirror) PutHotInfo(mv module.Version, info string) {
	a := newAnswer([]byte(info), typeJSON, immutable)
	a.etag = []string{`"sha256:` + strings.Repeat("0", 64) + `"`}
	m.hot.put("/"+mv.Path+"/@v/"+mv.Version+".info", a, classInfo, mv, 0)
}

// ServeTraced serves a request for a module's file, and reports whether that has begun a trace.
func (m *Mirror) ServeTraced(r *http.Request) (status int, hasTrace bool) {
	var served *response
	m.serve(httptest.NewRecorder(), r, Options{Repeat: true}, func(w *response, r *http.Request) error {
		served = w
		return m.serveModule(w, r)
	})
	return served.status, served.trace != nil
}

// ServeUnlogged returns a function that serves requests for modules' files to w, without the logs and
// lists that would keep each request in memory.
func (m *Mirror) ServeUnlogged(w http.ResponseWriter) func(*http.Request) error {
	served := &response{ResponseWriter: w}
	return func(r *http.Request) error {
		served.request = r
		return m.serveModule(served, r)
	}
}
