package api

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"modmirror/cmd/internal/config/runfile"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/auth"
	"modmirror/mirror/base/fairshare"
)

// ClientPort serves operator routes on the client port. It requires a connection that cannot be
// eavesdropped on, and an admin token unless the route was added with [ClientPort.HandleOwn].
type ClientPort struct {
	Access  *auth.Access
	Proxies fairshare.Proxies // trusted load balancers
	Mirror  *mirror.Mirror    // used to write error responses

	handlers      map[string]map[string]Handler // by path and method
	nonAdminPaths map[string]bool               // paths that do not require the admin role
}

// Handle adds a route. It must be called before the first request.
func (p *ClientPort) Handle(method, path string, h Handler) {
	if p.handlers == nil {
		p.handlers = map[string]map[string]Handler{}
	}
	if p.handlers[path] == nil {
		p.handlers[path] = map[string]Handler{}
	}
	p.handlers[path][method] = h
}

// HandleOwn is like Handle, but the route accepts any valid token, not only an admin's. It is for
// routes that concern only the caller.
func (p *ClientPort) HandleOwn(method, path string, h Handler) {
	if p.nonAdminPaths == nil {
		p.nonAdminPaths = map[string]bool{}
	}
	p.nonAdminPaths[path] = true
	p.Handle(method, path, h)
}

func (p *ClientPort) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// The error is ignored, because not every ResponseWriter supports deadlines.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(10 * time.Second))
	answer, err := p.answer(r)
	if err != nil {
		p.Mirror.SendError(w, r, err)
		return
	}

	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("Content-Type", "application/json")
	enc := json.NewEncoder(w)
	enc.SetIndent("", "  ")
	// A write error needs no handling, because the client will detect the truncated JSON.
	_ = enc.Encode(answer)
}

func (p *ClientPort) answer(r *http.Request) (any, error) {
	if err := crossOrigin.Check(r); err != nil {
		return nil, fmt.Errorf("%v: %w", err, artifact.ErrPolicy)
	}
	if !IsConfidential(r, p.Proxies) {
		return nil, fmt.Errorf("this route works over https only: %w", artifact.ErrPolicy)
	}

	reader, err := p.Access.Reader(r)
	if err != nil {
		return nil, err
	}
	if !reader.Admin && !p.nonAdminPaths[r.URL.Path] {
		hint := ""
		if reader.Person != "" {
			hint = "; an admin gets a token with that role from modmirror login --admin"
		}
		return nil, fmt.Errorf("%s is not an admin of this mirror, and this request needs the admin role%s: %w",
			reader.Name, hint, artifact.ErrPolicy)
	}

	methods := p.handlers[r.URL.Path]
	if h := methods[r.Method]; h != nil {
		return h(Request{Request: r, Caller: reader})
	}
	allowed := strings.Join(slices.Sorted(maps.Keys(methods)), " or ")
	return nil, fmt.Errorf("%.20s %s: use %s: %w", r.Method, r.URL.Path, allowed, artifact.ErrBadRequest)
}

// crossOrigin refuses cross-site requests. A browser attaches its user's credentials to them, so
// another site could otherwise act as that user.
var crossOrigin = http.NewCrossOriginProtection()

// IsConfidential reports whether the client connects over TLS or from this machine. Behind a
// trusted proxy, it relies on the X-Forwarded-Proto header. Without that header, as behind a TCP
// load balancer, it examines the connection to this node.
func IsConfidential(r *http.Request, proxies fairshare.Proxies) bool {
	if proto := r.Header.Get("X-Forwarded-Proto"); proto != "" && proxies.TrustsConn(r) {
		return proto == "https"
	}
	return r.TLS != nil || runfile.IsLoopback(r.RemoteAddr)
}
