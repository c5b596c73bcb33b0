package edge

import (
	"fmt"
	"net/http"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror"
	"modmirror/mirror/artifact"
	"modmirror/mirror/web/layout"
	"modmirror/replicate/cluster"
)

// RefuseCommand tells the operator to run a command at the centre instead.
func (e *Edge) RefuseCommand(w http.ResponseWriter, _ *http.Request) {
	cluster.SendError(w, artifact.Rejected("%s", e.referralText()))
}

func (e *Edge) referralText() string {
	return "this node is an edge of the mirror at " + e.URL +
		", which handles this request; run the command there, or with --server " + e.URL
}

// ReferToCentre redirects browsers to the centre. Other clients get an explanatory 403, because
// they would drop their token when following the redirect and then report a failed login.
func (e *Edge) ReferToCentre(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
	isPage := !strings.HasPrefix(r.URL.Path, "/v1/") && r.URL.Path != "/index"
	if isRead && isPage && r.Header.Get("Authorization") == "" {
		http.Redirect(w, r, e.URL+r.URL.RequestURI(), http.StatusFound)
		return
	}
	http.Error(w, e.referralText(), http.StatusForbidden)
}

// ServeHome serves the edge's home page. It works even if the centre is down. The GOAUTH helper
// also requests it to find out whether a token is valid.
func (e *Edge) ServeHome(w http.ResponseWriter, r *http.Request) error {
	link := "The link to it works."
	if !e.Link.Status().Current {
		link = "The link to it is down, so this edge serves only the modules that it has."
	}

	mirror.SendText(w, r, fmt.Sprintf("This is an edge of the Go module mirror at %s.\n%s\n\n"+
		"To use this edge:\n\n\tgo env -w GOPROXY=%s\n\nFor private modules:\n\n\tmodmirror login %[3]s\n\n"+
		"Search, documentation, sign-in and tokens are at %[1]s.\n",
		e.URL, link, layout.AddressOf(r)))
	return nil
}

// RefusalLink returns the URL of the centre's page that explains why a version is refused.
func (e *Edge) RefusalLink(_ *http.Request, mv module.Version) string {
	return e.URL + layout.RefusedURL(mv.Path, mv.Version)
}

// RefuseUpload sends a publisher to the centre.
func (e *Edge) RefuseUpload(w http.ResponseWriter, _ *http.Request) {
	http.Error(w, "this is an edge, which accepts no uploads; publish to its primary mirror, with --server "+e.URL,
		http.StatusForbidden)
}
