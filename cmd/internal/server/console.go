package server

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/cmd/internal/server/console"
	"modmirror/mirror/web/layout"
)

// console returns the admin web interface, which also serves the page that explains a refused
// version.
func (n *Node) console() *console.Console {
	return console.New(console.Config{
		Site:      n.site,
		Stored:    n.stored,
		Call:      n.callAPI,
		Guard:     n.mirror.Guard(),
		Access:    n.access,
		Replica:   n.replica,
		Freshness: n.cluster.Freshness,
	})
}

// callAPI calls an operator API route, such as "GET /v1/tokens?kind=all", for the user who sent the
// page request r. It bypasses the router, so it checks the user's rights itself. It implements
// [console.Config.Call].
func (n *Node) callAPI(r *http.Request, target string, body, answer any) error {
	pattern, _, _ := strings.Cut(target, "?")
	i := slices.IndexFunc(n.router.table, func(route Route) bool {
		return route.Pattern == pattern && route.handler.api != nil
	})
	method, path, _ := strings.Cut(target, " ")
	changesState := method != http.MethodGet
	// Only a submitted form may change state, because only forms are checked for cross-site request
	// forgery.
	if i < 0 || changesState && r.Method != http.MethodPost {
		return fmt.Errorf("a page calls %s in answer to %s", pattern, r.Method)
	}
	if changesState && !api.IsConfidential(r, n.config.Access.Proxies()) {
		return errPlainHTTP
	}

	route := n.router.table[i]
	caller, err := n.access.Reader(r)
	if err != nil {
		return err
	}
	if route.right >= adminToken && !caller.Admin {
		return policyError(caller.Name + " is not an admin of this mirror")
	}

	data, err := json.Marshal(body)
	if err != nil {
		return err
	}
	call, err := http.NewRequestWithContext(r.Context(), method, path, bytes.NewReader(data))
	if err != nil {
		return err
	}
	call.Header["Authorization"] = r.Header["Authorization"]
	call.RemoteAddr = r.RemoteAddr

	result, err := route.handler.api(api.Request{Request: call, Caller: caller})
	if err != nil {
		return err
	}
	data, err = json.Marshal(result)
	if err != nil {
		return err
	}
	return json.Unmarshal(data, answer)
}

// refusalLink returns the URL of the page that explains why a version is refused. It uses the
// address at which the client reached the mirror.
func refusalLink(r *http.Request, mv module.Version) string {
	return layout.AddressOf(r).String() + layout.RefusedURL(mv.Path, mv.Version)
}
