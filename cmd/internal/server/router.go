package server

import (
	"net/http"
	"strings"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/config"
	"modmirror/cmd/internal/feature/dl"
	"modmirror/cmd/internal/server/apiport"
	"modmirror/cmd/internal/server/debug"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/mirror/fetch"
	"modmirror/mirror/warm/webhook"
	"modmirror/replicate/peer"
)

// router dispatches the requests that arrive on the client port.
type router struct {
	table    []Route
	bindings []api.Binding           // of all routes, for the admin pages
	byPath   map[string]http.Handler // routes whose pattern specifies an HTTP method
	pages    []pageRoute
	forms    []pageRoute // POST handlers for the forms on web pages
	modules  http.Handler
	uploads  http.Handler
}

type pageRoute struct {
	pattern string
	handler http.Handler
}

// Routes returns the route table of n.
func (n *Node) Routes() []Route { return n.router.table }

// openRoutes starts serving the routes on the client port and the internal port. All other
// components of the node must already be open.
func (n *Node) openRoutes() error {
	importer := fetch.NewImporter(n.modules.Fetcher, n.traffic.Answered)
	hook, err := webhook.Open(importer, n.config.Access.WebhookSecret, n.log)
	if err != nil {
		return config.Errorf("--webhook-secret-file: %v", err)
	}
	n.parts.onClose(hook.Close)

	table := n.role.routes(n.routes(importer, hook))
	n.router = &router{table: table, byPath: map[string]http.Handler{}}
	n.later.router = n.router
	proxies := n.config.Access.Proxies()
	adminPort := &apiport.Handler{Access: n.logins.Access, Proxies: proxies, Mirror: n.mirror, Log: n.log}
	pages := pageGuard{mirror: n.mirror, access: n.logins.Access, site: n.website.Site, proxies: proxies}
	for _, route := range n.router.table {
		n.router.bindings = append(n.router.bindings, route.Endpoints()...)
		if route.Ports&InternalPort != 0 {
			n.membership.Link.Handle(route.Pattern, route.internalHandler(n.log))
		}
		if route.Ports&ClientPort != 0 {
			n.router.add(route, n.mirror, adminPort, pages)
		}
	}

	if err := exportTraces(n); err != nil {
		return err
	}
	handler, err := withAccessLog(n)
	if err != nil {
		return err
	}
	handler = n.website.Site.ErrorsAsPages(handler, pages.withSession)
	n.port.Open(dl.AcceptSetupGo(auth.AcceptUploadForms(handler)))
	return nil
}

// add registers a route on the client port, behind a check for the credential that the route
// requires. It panics if the check is not supported for the route's kind of handler.
func (rt *router) add(route Route, m *mirror.Mirror, adminPort *apiport.Handler, pages pageGuard) {
	h := route.handler.raw
	method, path, hasMethod := strings.Cut(route.Pattern, " ")
	isPage := route.handler.page != nil
	isAPI := h == nil && !isPage && route.handler.get == nil

	switch {
	case isPage && route.right <= adminToken && method == http.MethodPost:
		rt.forms = append(rt.forms, pageRoute{pattern: path, handler: auth.RefuseEdges(pages.handler(route))})
		return
	case isPage && route.right <= adminToken && !hasMethod:
		h = pages.handler(route)
	case isAPI && (route.right == adminToken || route.right == loggedIn):
		adminPort.Bindings = append(adminPort.Bindings, route.Endpoints()...)
		h = adminPort
	case isPage || isAPI || route.right >= adminToken:
		panic("the client port cannot check the permission of the route " + route.Pattern)
	case route.handler.get != nil:
		o := route.handler.options
		o.NoLogin = route.right == anyone
		o.OwnLogin = route.right == loggedIn
		h = m.Wrap(o, route.handler.get)
	}

	if !route.admitsEdges() {
		h = auth.RefuseEdges(h)
	}

	switch {
	case method == http.MethodPut:
		rt.uploads = h
	case hasMethod:
		rt.byPath[path] = h
	case strings.HasPrefix(route.Pattern, "/"):
		rt.pages = append(rt.pages, pageRoute{pattern: route.Pattern, handler: h})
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
	if r.Method == http.MethodPut {
		rt.uploads.ServeHTTP(w, r)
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
func offerDebugEarly(n *Node, link *peer.Link) {
	d := debug.Node{Starting: true, Settings: &n.currentConfig, Private: n.privateModules}
	link.Handle(api.Debug.Path, handle(api.Debug, atEdge, d.Answer).internalHandler(n.log))
}
