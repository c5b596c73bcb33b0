package server

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
)

// edgeRoutes lists the routes that a caching edge (one that keeps only recently used zips) handles
// locally, in addition to the GOPROXY protocol. The rest are left to the centre. On the edge, they
// would either show incomplete data, or make changes that the centre's rules would overwrite.
var edgeRoutes = []string{
	"/sumdb/", "/cached-only/sumdb/", "POST /warm", "/healthz", "/readyz", "/metrics", "/status", "/robots.txt",
	"/vulndb", "/vulndb/", "/v1/setup", "GET /v1/policy", "GET /v1/removals", "GET /v1/blocks",
	"GET /v1/cluster", "GET /v1/audit", "GET /v1/scrub", "POST /v1/scrub", "POST /v1/gc", "POST /v1/ack-fork",
	"GET /v1/node/status", "GET /v1/node/prove/{version...}", "GET /v1/current", "POST /v1/node/reload",
	"GET /v1/debug/{part}", "/v1/program/", "/dl/",
}

// centrePaths lists the URL prefixes that even an edge with --keep-all does not handle itself. They
// concern accounts, tokens, waivers and the ledger, which the centre manages.
var centrePaths = []string{
	"/signin", "/signout", "/account", "/device", "/admin", "/refused/", "/who", "/webhook",
	"/v1/tokens", "/v1/waivers", "/v1/who", "/v1/affected", "/v1/edge",
	"/v1/signing-key",
}

// isLocal reports whether the edge handles a route itself, rather than leaving it to the centre.
func (o *edgeFeature) isLocal(route Route) bool {
	if o.n.config.IsCache() {
		return strings.Contains(route.Pattern, "MODULE") || strings.HasPrefix(route.Pattern, "/uncompressed") ||
			slices.Contains(edgeRoutes, route.Pattern)
	}

	changesRules := route.Pattern == "POST /v1/blocks" || route.Pattern == "POST /v1/shadowed"
	isForCentre := slices.ContainsFunc(centrePaths, func(p string) bool { return strings.HasPrefix(route.Path(), p) })
	return !changesRules && !isForCentre
}

// routes adapts the route table for an edge. Routes that only the centre can serve are replaced by
// handlers that send the client there.
func (o *edgeFeature) routes(table []Route) []Route {
	var adapted []Route
	add := func(pattern string, ports Ports, needs right, h handler) {
		adapted = append(adapted, Route{Pattern: pattern, Ports: ports, right: needs, handler: h})
	}

	for _, route := range table {
		switch {
		case slices.Contains(loginRoutes, route.Pattern):
			add(route.Pattern, ClientPort, anyone, rawHandler(http.HandlerFunc(o.forwardLogin)))
		case o.isLocal(route):
			adapted = append(adapted, route)
		case route.Pattern == "/":
			add("/", ClientPort, anyClient, get(mirror.Options{AfterStop: true}, o.serveHome))
		default:
			if route.Ports&ClientPort != 0 {
				add(route.Pattern, ClientPort, anyone, rawHandler(http.HandlerFunc(o.pointToCentre)))
			}
			if route.Ports&InternalPort != 0 {
				add(route.Pattern, InternalPort, clusterToken, rawHandler(cluster.Answering(o.refuseCommand)))
			}
		}
	}
	return adapted
}

// refuseCommand tells the operator to run a command at the centre instead.
func (o *edgeFeature) refuseCommand(*http.Request) (any, error) {
	return nil, fmt.Errorf("%s: %w", o.referralText(), artifact.ErrPolicy)
}

func (o *edgeFeature) referralText() string {
	return "this node obeys the mirror at " + o.centreURL +
		", and leaves this to it; run the command there, or with --server " + o.centreURL
}

// pointToCentre redirects browsers to the centre. Other clients get an explanatory 403, because
// they would drop their token when following the redirect and then report a failed login.
func (o *edgeFeature) pointToCentre(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	isPage := !strings.HasPrefix(r.URL.Path, "/v1/") && r.URL.Path != "/index"
	if isRead && isPage && r.Header.Get("Authorization") == "" {
		http.Redirect(w, r, o.centreURL+r.URL.RequestURI(), http.StatusFound)
		return
	}
	http.Error(w, o.referralText(), http.StatusForbidden)
}

// serveHome serves the edge's home page. It works even if the centre is down. The GOAUTH helper
// also requests it to find out whether a token is valid.
func (o *edgeFeature) serveHome(w http.ResponseWriter, r *http.Request) error {
	link := "The link to it works."
	if !o.link.Status().Current {
		link = "The link to it is down, so this edge serves only the modules that it has."
	}

	mirror.SendText(w, r, fmt.Sprintf("This is an edge of the Go module mirror at %s.\n%s\n\n"+
		"To use this edge:\n\n\tgo env -w GOPROXY=%s\n\nFor private modules:\n\n\tmodmirror login %[3]s\n\n"+
		"Search, documentation, sign-in and tokens are at %[1]s.\n",
		o.centreURL, link, layout.AddressOf(r)))
	return nil
}

func (o *edgeFeature) refusalLink(_ *http.Request, mv module.Version) string {
	return o.centreURL + layout.RefusedURL(mv.Path, mv.Version)
}
