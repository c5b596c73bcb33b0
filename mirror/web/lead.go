package web

import (
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/web/layout"
)

// LeadToDocs redirects a browser from a URL of pkg.go.dev, such as /IMPORT/PATH, to its page here.
// All other requests go to next, so the answers of the GOPROXY protocol are unchanged. It does not
// read the catalog, so it reveals nothing about the path.
func LeadToDocs(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		isBrowser := isRead && !strings.Contains(r.URL.Path, "/@") && layout.WantsHTML(r)
		if isBrowser && !r.URL.Query().Has("go-get") {
			if to := pageFor(r.URL.Path); to != "" {
				layout.Redirect(w, r, (&url.URL{Path: to, RawQuery: r.URL.Query().Encode()}).String())
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// pageFor returns the path of the page for a path of pkg.go.dev, or "".
func pageFor(path string) string {
	path = strings.Trim(path, "/")
	for _, prefix := range []string{"https:/", "http:/", "pkg.go.dev/", "godoc.org/", "mod/"} {
		path = strings.TrimPrefix(path, prefix)
	}

	switch path {
	case "about", "search-help", "license-policy":
		return "/manual/developers"
	case "search", "pkg", "modules", "src":
		return "/search"
	}
	if layout.OutsideURL(path) != "" {
		return "/pkg/" + path
	}

	mv, dir, err := layout.SplitTarget(path)
	if err != nil {
		return ""
	}
	if dir != "" {
		mv.Path += "/" + dir
	}
	return "/pkg/" + mv.String()
}
