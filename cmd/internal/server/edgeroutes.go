package server

import (
	"fmt"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/cmd/internal/api"
	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
)

// routes applies the [edgeRule] of each route.
func (o *edgeFeature) routes(table []Route) (adapted []Route) {
	keepsAll := o.n.config.KeepsAll()
	for _, route := range table {
		replace := func(ports Ports, needs api.Permission, h handler) {
			adapted = append(adapted, Route{route.Pattern, ports, needs, route.onEdge, h})
		}

		switch rule := route.onEdge; {
		case rule == atEdge, keepsAll && (rule == atFullEdge || rule == edgeHome):
			adapted = append(adapted, route)
		case rule == viaEdge:
			replace(ClientPort, anyone, stream(o.forwardLogin))
		case rule == noEdgeUploads:
			replace(ClientPort, anyone, stream(o.refuseUpload))
		case rule == edgeHome:
			replace(ClientPort, anyClient, get(mirror.Options{AfterStop: true}, o.serveHome))
		default:
			if route.Ports&ClientPort != 0 {
				replace(ClientPort, anyone, stream(o.pointToCentre))
			}
			if route.Ports&InternalPort != 0 {
				replace(InternalPort, api.ClusterToken, stream(o.refuseCommand))
			}
		}
	}
	return adapted
}

// refuseCommand tells the operator to run a command at the centre instead.
func (o *edgeFeature) refuseCommand(w http.ResponseWriter, _ *http.Request) {
	cluster.SendError(w, artifact.Rejected("%s", o.referralText()))
}

func (o *edgeFeature) referralText() string {
	return "this node is an edge of the mirror at " + o.centreURL +
		", which handles this request; run the command there, or with --server " + o.centreURL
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
