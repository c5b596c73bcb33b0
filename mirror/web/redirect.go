package web

import (
	"net/http"
	"net/url"
	"strings"

	"modmirror/mirror/web/layout"
)

// RedirectToDocs redirects browsers from pkg.go.dev-style URLs, such as /IMPORT/PATH, to the
// equivalent page on this site. All other requests go to next, so the GOPROXY protocol is
// unaffected. It does not consult the catalog, so a redirect does not reveal whether a module
// exists.
func RedirectToDocs(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		isRead := r.Method == http.MethodGet || r.Method == http.MethodHead
		isBrowser := isRead && !strings.Contains(r.URL.Path, "/@") && layout.WantsHTML(r)
		if isBrowser && !r.URL.Query().Has("go-get") {
			// With its setting linkTarget, gopls sends the links of the standard library here too.
			if layout.RedirectToStandard(w, strings.Trim(r.URL.Path, "/")) {
				return
			}
			if to := pageFor(r.URL.Path); to != "" {
				layout.Redirect(w, r, (&url.URL{Path: to, RawQuery: r.URL.Query().Encode()}).String())
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// pageFor maps a pkg.go.dev-style path to the equivalent path on this site, or "" if there is none.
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
