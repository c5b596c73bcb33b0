package account

import (
	"net/http"
	"net/url"

	"modmirror/mirror/web/layout"
)

// LeadToSignIn wraps w so that a 401 response to an unauthenticated browser becomes a redirect to
// the sign-in page. If session cookies would not work, it leaves the 401 alone, and the browser
// prompts for a token.
func LeadToSignIn(w http.ResponseWriter, r *http.Request) http.ResponseWriter {
	if !CanSignIn(r) || r.URL.Path == "/signin" {
		return w
	}
	return &redirector{ResponseWriter: w, request: r}
}

// CanSignIn reports whether r comes from a browser that has no credential, and would keep a session.
func CanSignIn(r *http.Request) bool {
	isBrowser := layout.WantsHTML(r) && !layout.WantsJSON(r)
	return isBrowser && r.Header["Authorization"] == nil && keepsCookies(r)
}

// droppedParam makes the sign-in page say that the form which led there has changed nothing.
const droppedParam = "dropped"

type redirector struct {
	http.ResponseWriter
	request    *http.Request
	redirected bool
}

func (w *redirector) WriteHeader(status int) {
	if status == http.StatusUnauthorized {
		r := w.request
		h := w.Header()
		to := layout.AddressOf(r).Root + "/signin?next=" + url.QueryEscape(r.URL.RequestURI())
		if r.Method == http.MethodPost {
			to += "&" + droppedParam
			// With an unread body, HTTP/2 resets the stream, and some clients then drop the response.
			// A malformed form gets the same redirect.
			_, _ = layout.ReadForm(w.ResponseWriter, r, maxForm)
		}

		for _, name := range []string{"WWW-Authenticate", "Content-Length", "Content-Type", "Content-Encoding"} {
			h.Del(name)
		}
		h.Set("Location", to)
		status = http.StatusSeeOther
		w.redirected = true
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *redirector) Write(b []byte) (int, error) {
	if w.redirected {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap gives [http.ResponseController] access to the underlying ResponseWriter.
func (w *redirector) Unwrap() http.ResponseWriter { return w.ResponseWriter }
