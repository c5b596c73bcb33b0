package layout

import (
	"net/http"
	"net/url"
	"strings"
	"time"
)

// WantsHTML reports whether r comes from a browser rather than from a command-line tool.
func WantsHTML(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/html") && !strings.HasPrefix(r.UserAgent(), "curl/")
}

// WantsJSON reports whether r asks for a page as JSON, by ?format=json or its Accept header.
func WantsJSON(r *http.Request) bool {
	return r.URL.Query().Get("format") == "json" || strings.HasPrefix(r.Header.Get("Accept"), "application/json")
}

const formWait = 30 * time.Second // timeout for reading the body of a form

// ReadForm parses the form in the body of a POST request. It fails if the body exceeds limit bytes.
func ReadForm(w http.ResponseWriter, r *http.Request, limit int64) (url.Values, error) {
	// Not every ResponseWriter supports deadlines, so errors from setting them are ignored.
	_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(formWait))
	r.Body = http.MaxBytesReader(w, r.Body, limit)
	if err := r.ParseForm(); err != nil {
		return nil, BadRequest("the form is malformed, or larger than %d bytes", limit)
	}
	_ = http.NewResponseController(w).SetReadDeadline(time.Time{})
	return r.PostForm, nil
}

// KeepLastValues reduces each field of a form to its last value.
func KeepLastValues(form url.Values) {
	for name, values := range form {
		form[name] = values[max(len(values)-1, 0):]
	}
}
