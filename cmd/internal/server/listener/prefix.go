package listener

import (
	"net/http"
	"strings"

	"modmirror/cmd/internal/config"
)

// StripPrefixes removes the longest matching prefix from each request. It appends the prefix to
// X-Forwarded-Prefix, as a reverse proxy does, so that the pages have the right links.
func StripPrefixes(prefixes config.Prefixes, next http.Handler) http.Handler {
	if len(prefixes) == 0 {
		return next
	}

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		path := r.URL.EscapedPath()
		for _, p := range prefixes {
			if rest, ok := strings.CutPrefix(path, p); ok && (rest == "" || rest[0] == '/') {
				r = r.Clone(r.Context())
				r.URL.Path = "/" + strings.TrimPrefix(r.URL.Path[len(p):], "/")
				r.URL.RawPath = rest
				r.Header.Add("X-Forwarded-Prefix", p)
				break
			}
		}
		next.ServeHTTP(w, r)
	})
}
