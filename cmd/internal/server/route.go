package server

import (
	"context"
	"net/http"
	"strings"
	"time"

	"modmirror/cmd/internal/api"
	"modmirror/mirror"
	"modmirror/mirror/auth"
	"modmirror/replicate/cluster"
)

// Route is a row of the route table.
//
// On the internal port, Pattern uses the syntax of [http.ServeMux]. On the client port, it takes
// one of three forms:
//
//	POST /warm        this method and path
//	/modules/         GET and HEAD of a path; a final slash includes the paths below, except in "/"
//	MODULE/@v/list    the GOPROXY protocol, which gets all requests that match no other route
//
// A [page] may have a second row for POST. There too, a final slash includes the paths below. The
// first element of a module path contains a dot, so a module cannot collide with another route.
type Route struct {
	Pattern string
	Ports   Ports
	right   right
	handler handler
}

// Path returns the pattern without its method.
func (r Route) Path() string { return r.Pattern[strings.IndexByte(r.Pattern, ' ')+1:] }

// Ports is a bit set of the ports on which a route is served.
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

// handler serves a route's requests. Exactly one of raw, api, get and page is set.
type handler struct {
	raw     http.Handler
	api     api.Handler
	get     func(http.ResponseWriter, *http.Request) error
	page    http.Handler
	options mirror.Options // for get and page
}

// rawHandler wraps a handler that checks the HTTP method and the caller's rights by itself.
func rawHandler(h http.Handler) handler { return handler{raw: h} }

// operatorAPI wraps a handler of the operator API. The router sends its result as JSON.
func operatorAPI(h api.Handler) handler { return handler{api: h} }

// get wraps a handler for GET and HEAD requests on the client port; see [mirror.Mirror.Wrap].
func get(o mirror.Options, serve func(http.ResponseWriter, *http.Request) error) handler {
	return handler{get: serve, options: o}
}

// page wraps a handler for browsers, which may authenticate with a session cookie; see [pageGuard].
// The handler sends its own error responses.
func page(o mirror.Options, h http.Handler) handler { return handler{page: h, options: o} }

// rulesAPI is like operatorAPI, for routes that read or change the cluster's rules. A node with
// outdated rules refuses even reads, since the result would be wrong. The response to a change
// lists the nodes that have not applied it yet.
func (n *Node) rulesAPI(h api.Handler, timeout time.Duration) handler {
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

// internalHandler returns the route's handler for the internal port, where all callers are admins.
func (r Route) internalHandler() http.Handler {
	if r.handler.api == nil {
		return r.handler.raw
	}
	return cluster.Answering(func(req *http.Request) (any, error) {
		return r.handler.api(api.Request{Request: req, Caller: &auth.Reader{Admin: true}})
	})
}
