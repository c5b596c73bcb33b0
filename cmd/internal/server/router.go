package server

import (
	"context"
	"net/http"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/server/debug"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/fetch"
	"modmirror/mirror/warm/webhook"
	"modmirror/replicate/cluster"
	"modmirror/replicate/peer"
)

// Route is a row of the route table.
//
// On the internal port, a pattern is that of [http.ServeMux]. The client port has three forms:
//
//	POST /warm        this method and path
//	/modules/         GET and HEAD of a path; a final slash includes the paths below, except in "/"
//	MODULE/@v/list    the GOPROXY protocol, which gets all requests that match no other route
//
// A [page] may have a row for GET and one for POST, and a final slash counts in both.
// The first element of a module path has a dot, so a module cannot collide with another route.
type Route struct {
	Pattern string
	Ports   Ports
	right   right
	handler handler
}

// Path returns the pattern without its method.
func (r Route) Path() string { return r.Pattern[strings.IndexByte(r.Pattern, ' ')+1:] }

// Ports is a set of the ports of a node.
type Ports int

// The ports of a node.
const (
	ClientPort Ports = 1 << iota
	InternalPort

	bothPorts = ClientPort | InternalPort
)

// right is the credential that a route requires on the client port. The internal port accepts only
// connections with the cluster token or a node's certificate, and these have all rights.
type right int

const (
	// anyone requires no login, even if --require-login is set.
	anyone right = iota
	// anyClient requires a login only if --require-login is set. Access to private modules is
	// checked separately.
	anyClient
	// loggedIn requires a valid token. The handler must limit its response to the token's rights.
	loggedIn
	// adminToken requires an admin token, sent over HTTPS or loopback.
	adminToken
	// clusterToken marks a route that is available only on the internal port.
	clusterToken
)

// handler answers a route. Exactly one of complete, api, get and page is set.
type handler struct {
	complete http.Handler
	api      api.Handler
	get      func(http.ResponseWriter, *http.Request) error
	page     http.Handler
	options  mirror.Options // for get and page
}

// complete wraps a handler that checks the HTTP method and the caller's rights by itself.
func complete(h http.Handler) handler { return handler{complete: h} }

// operatorAPI wraps a handler of the operator API. The router sends its result as JSON.
func operatorAPI(h api.Handler) handler { return handler{api: h} }

// get wraps a handler for GET and HEAD requests on the client port; see [mirror.Mirror.Wrap].
func get(o mirror.Options, serve func(http.ResponseWriter, *http.Request) error) handler {
	return handler{get: serve, options: o}
}

// page wraps a handler for browsers, which may authenticate with a session cookie; see [pageGuard].
// The handler sends its own error responses.
func page(o mirror.Options, h http.Handler) handler { return handler{page: h, options: o} }

// aboutRules is like operatorAPI, for routes that read or change the cluster's rules. A node with
// outdated rules refuses even reads, since the result would be wrong. The response to a change
// lists the nodes that have not applied it yet.
func (n *clusterLayer) aboutRules(h api.Handler, timeout time.Duration) handler {
	return operatorAPI(func(r api.Request) (any, error) {
		if err := n.cluster.Freshness.Err(); err != nil {
			return nil, err
		}

		ctx, cancel := context.WithTimeout(r.Context(), timeout)
		defer cancel()
		answer, err := h(api.Request{Request: r.WithContext(ctx), Caller: r.Caller})
		if change, ok := answer.(api.Change); ok && err == nil && r.Method == http.MethodPost {
			change.SetUnconfirmed(n.cluster.Confirm(r.Context()))
		}
		return answer, err
	})
}

// router dispatches the requests of the client port.
type router struct {
	table   []Route
	byPath  map[string]http.Handler // routes whose pattern specifies an HTTP method
	pages   []pageRoute
	forms   []pageRoute // POST handlers for the forms on web pages
	modules http.Handler
}

type pageRoute struct {
	pattern string
	handler http.Handler
}

// Routes returns the route table of n.
func (n *Node) Routes() []Route { return n.router.table }

// openRoutes starts to serve the route table on both ports. All other parts must be open.
func (n *Node) openRoutes() error {
	importer := fetch.NewImporter(n.mirror.Fetcher())
	hook, err := webhook.Open(importer, n.config.Access.WebhookSecret, n.log)
	if err != nil {
		return config.Errorf("--webhook-secret-file: %v", err)
	}
	n.parts.onClose(hook.Close)

	table := n.routes(importer, hook)
	if n.edge != nil {
		table = n.edge.routes(table)
	}

	n.router = &router{table: table, byPath: map[string]http.Handler{}}
	adminPort := &api.ClientPort{Access: n.access, Proxies: n.config.Access.Proxies(), Mirror: n.mirror}
	pages := pageGuard{n.mirror, n.access, n.site, adminPort.Proxies}
	for _, route := range n.router.table {
		if route.Ports&InternalPort != 0 {
			n.membership.link.Handle(route.Pattern, route.internalHandler())
		}
		if route.Ports&ClientPort != 0 {
			n.router.add(route, n.mirror, adminPort, pages)
		}
	}

	handler, err := withAccessLog(n)
	if err != nil {
		return err
	}
	n.port.Open(n.site.ErrorsAsPages(handler, pages.withSession))
	return nil
}

func (r Route) internalHandler() http.Handler {
	if r.handler.api == nil {
		return r.handler.complete
	}
	return cluster.Answering(func(req *http.Request) (any, error) {
		return r.handler.api(api.Request{Request: req, Caller: &auth.Reader{Admin: true}})
	})
}

// add registers a route on the client port, behind a check for the required credential. It panics
// if that kind of handler does not support the check.
func (rt *router) add(route Route, m *mirror.Mirror, adminPort *api.ClientPort, pages pageGuard) {
	h := route.handler.complete
	method, path, hasMethod := strings.Cut(route.Pattern, " ")
	switch {
	case route.handler.page != nil && route.right <= adminToken && method == http.MethodPost:
		rt.forms = append(rt.forms, pageRoute{path, auth.RefuseEdges(pages.handler(route, true))})
		return
	case route.handler.page != nil && route.right <= adminToken && !hasMethod:
		h = pages.handler(route, false)
	case route.right == adminToken && route.handler.api != nil && hasMethod:
		adminPort.Handle(method, path, route.handler.api)
		h = adminPort
	case route.right == loggedIn && route.handler.api != nil && hasMethod:
		adminPort.HandleOwn(method, path, route.handler.api)
		h = adminPort
	case route.right >= adminToken || route.handler.api != nil || route.handler.page != nil:
		panic("the client port cannot check the right of the route " + route.Pattern)
	case route.handler.get != nil:
		o := route.handler.options
		o.NoLogin, o.OwnLogin = route.right == anyone, route.right == loggedIn
		h = m.Wrap(o, route.handler.get)
	}

	if !route.admitsEdges() {
		h = auth.RefuseEdges(h)
	}

	switch {
	case hasMethod:
		rt.byPath[path] = h
	case strings.HasPrefix(route.Pattern, "/"):
		rt.pages = append(rt.pages, pageRoute{route.Pattern, h})
	default:
		rt.modules = h
	}
}

func (rt *router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if h := rt.byPath[r.URL.Path]; h != nil {
		h.ServeHTTP(w, r)
		return
	}

	r = mirror.SingleSlashes(r)
	path := r.URL.EscapedPath()
	if r.Method == http.MethodPost {
		if h := findRoute(rt.forms, path); h != nil {
			h.ServeHTTP(w, r)
			return
		}
	}

	if h := findRoute(rt.pages, path); h != nil {
		h.ServeHTTP(w, r)
		return
	}
	rt.modules.ServeHTTP(w, r)
}

// findRoute returns the handler of the first route that matches path, or nil.
func findRoute(routes []pageRoute, path string) http.Handler {
	for _, route := range routes {
		p := route.pattern
		isSubtree := len(p) > 1 && strings.HasSuffix(p, "/")
		if path == p || isSubtree && strings.HasPrefix(path, p) {
			return route.handler
		}
	}
	return nil
}

// offerDebugEarly registers the debug route early, so that modmirror debug can show where a node
// hangs during startup. The regular route replaces it later, because a pattern with a method takes
// precedence.
func offerDebugEarly(n *baseLayer, link *peer.Link) {
	d := debug.Node{Starting: true, Settings: &n.running, Private: n.modules}
	link.Handle("/v1/debug/{part}", Route{handler: operatorAPI(d.Answer)}.internalHandler())
}
