package mirrortest

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"

	"golang.org/x/mod/module"
	"golang.org/x/mod/semver"

	"modmirror/mirror/artifact"
)

// Request is a request that the upstream received.
type Request struct {
	Method string
	Path   string // as in the URL, decoded: "/example.com/!hello/@v/list"
	Query  string
	Host   string
	Header http.Header
}

// Requests returns all requests since the start or the last Reset, in the order in which they
// arrived.
func (u *Upstream) Requests() []Request {
	u.mu.Lock()
	defer u.mu.Unlock()
	return append([]Request(nil), u.requests...)
}

// Count returns how many requests there were for exactly this URL path.
func (u *Upstream) Count(urlPath string) int {
	n := 0
	for _, r := range u.Requests() {
		if r.Path == urlPath {
			n++
		}
	}
	return n
}

// Await blocks until n requests for exactly this URL path have arrived, or ctx is done.
func (u *Upstream) Await(ctx context.Context, urlPath string, n int) error {
	for {
		u.mu.Lock()
		arrived := u.arrived
		u.mu.Unlock()
		if u.Count(urlPath) >= n {
			return nil
		}

		select {
		case <-arrived:
		case <-ctx.Done():
			return fmt.Errorf("%d of %d requests for %s arrived: %w", u.Count(urlPath), n, urlPath, context.Cause(ctx))
		}
	}
}

// Reset clears the recorded requests.
func (u *Upstream) Reset() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.requests = nil
}

// Mount makes h serve prefix and all paths below it. h sees the path without the prefix, beginning
// with a slash. The longest matching prefix wins. A nil h removes the mount.
func (u *Upstream) Mount(prefix string, h http.Handler) {
	prefix = "/" + strings.Trim(prefix, "/")
	u.mu.Lock()
	defer u.mu.Unlock()
	if h == nil {
		delete(u.mounts, prefix)
		return
	}
	u.mounts[prefix] = h
}

// ServeHTTP records the request and serves it using the GOPROXY protocol, injecting any configured
// faults.
func (u *Upstream) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	u.mu.Lock()
	u.requests = append(u.requests, Request{
		Method: r.Method,
		Path:   r.URL.Path,
		Query:  r.URL.RawQuery,
		Host:   r.Host,
		Header: r.Header.Clone(),
	})
	close(u.arrived)
	u.arrived = make(chan struct{})
	h := u.route(r.URL.Path)
	u.mu.Unlock()

	h(w, r)
}

// route returns the handler for urlPath. The caller holds u.mu, and releases it before the handler
// runs.
func (u *Upstream) route(urlPath string) http.HandlerFunc {
	if u.faults.down {
		return func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	}
	for _, s := range u.faults.statuses {
		if strings.HasPrefix(urlPath, s.prefix) {
			return s.serve
		}
	}
	for _, x := range u.faults.redirects {
		if strings.HasPrefix(urlPath, x.prefix) {
			return func(w http.ResponseWriter, r *http.Request) {
				http.Redirect(w, r, x.base+r.URL.EscapedPath(), http.StatusFound)
			}
		}
	}

	if h := u.routeMount(urlPath); h != nil {
		return h
	}
	return u.routeModule(strings.TrimPrefix(urlPath, "/"))
}

func (s status) serve(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for _, h := range s.header {
		w.Header().Set(h[0], h[1])
	}
	w.WriteHeader(s.code)
	fmt.Fprint(w, s.body)
}

func (u *Upstream) routeMount(urlPath string) http.HandlerFunc {
	for p := urlPath; p != "/" && p != "."; p = path.Dir(p) {
		if h := u.mounts[p]; h != nil {
			return func(w http.ResponseWriter, r *http.Request) {
				if strings.TrimPrefix(r.URL.Path, p) == "" {
					r = r.Clone(r.Context())
					r.URL.Path += "/"
				}
				http.StripPrefix(p, h).ServeHTTP(w, r)
			}
		}
	}
	return nil
}

// routeModule routes the paths of the GOPROXY protocol: <escaped path>/@v/<file> and <escaped
// path>/@latest.
func (u *Upstream) routeModule(name string) http.HandlerFunc {
	escaped, file, ok := strings.CutLast(name, "/@v/")
	if !ok {
		escaped, ok = strings.CutSuffix(name, "/@latest")
		file = "@latest"
	}

	modPath, err := module.UnescapePath(escaped)
	p := u.projects[modPath]
	if !ok || err != nil || p == nil {
		return notFound("unknown module")
	}

	switch file {
	case "list":
		return staticHandler("text/plain; charset=utf-8", p.list())
	case "@latest":
		if r := p.releases[p.latest()]; r != nil {
			return staticHandler("application/json", r.data(artifact.Info))
		}
		return notFound("no versions")
	}

	ext := path.Ext(file)
	version, err := module.UnescapeVersion(strings.TrimSuffix(file, ext))
	if err != nil {
		return notFound("malformed version")
	}
	k, ok := map[string]artifact.Kind{".info": artifact.Info, ".mod": artifact.Mod, ".zip": artifact.Zip}[ext]
	if !ok {
		return notFound("unknown file")
	}

	if v, ok := p.aliases[version]; ok && k == artifact.Info {
		version = v
	}
	r := p.releases[version]
	if r == nil || !semver.IsValid(version) {
		return notFound("unknown revision " + version)
	}

	m := module.Version{Path: modPath, Version: version}
	f := u.faults.artifacts[target{version: m, kind: k}]
	return f.serve(k, r.data(k), u.faults.release)
}

func notFound(reason string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "not found: "+reason, http.StatusNotFound) }
}

func staticHandler(contentType string, b []byte) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", contentType)
		w.Header().Set("Content-Length", strconv.Itoa(len(b)))
		w.Write(b)
	}
}
