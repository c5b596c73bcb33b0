package account

import (
	"net/http"
	"net/url"

	"modmirror/mirror/web/layout"
)

// LeadToSignIn returns the writer for the answer to r. If r comes from a browser without a
// credential, the writer turns a 401 into a redirect to the sign-in page. Where a session cannot
// work, the 401 stays, and the browser asks for a token.
func LeadToSignIn(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	isBrowser := layout.WantsHTML(r) && !layout.WantsJSON(r)
	if !isBrowser || r.Header["Authorization"] != nil {
		return w
	}
	if !keepsCookies(r) || r.URL.Path == "/signin" {
		return w
	}
	return &redirector{ResponseWriter: w, request: r}
}

type redirector struct {
	http.ResponseWriter
	request    *http.Request
	redirected bool
}

func (w *redirector) WriteHeader(status int) {
	if status == http.StatusUnauthorized {
		r, h := w.request, w.Header()
		to := layout.AddressOf(r).Root + "/signin"
		if r.Method != http.MethodPost {
			to += "?next=" + url.QueryEscape(r.URL.RequestURI())
		}

		for _, name := range []string{"WWW-Authenticate", "Content-Length", "Content-Type", "Content-Encoding"} {
			h.Del(name)
		}
		h.Set("Location", to)
		status, w.redirected = http.StatusSeeOther, true
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *redirector) Write(b []byte) (int, error) {
	if w.redirected {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap is for [http.ResponseController].
func (w *redirector) Unwrap() http.ResponseWriter { return w.ResponseWriter }
