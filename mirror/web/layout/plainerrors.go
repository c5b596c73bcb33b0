package layout

import (
	"net/http"
	"strings"
)

const maxPlainError = 4 << 10 // error messages are truncated to this many bytes

// ErrorsAsPages wraps a handler so that browsers get its plain-text errors as HTML pages. The
// withSession function attaches the browser's session to a request, so that the menu can show the
// user.
func (s *Site) ErrorsAsPages(next http.Handler, withSession func(*http.Request) *http.Request) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Check the User-Agent too. Some HTTP libraries accept HTML by default, but their users
		// need the plain text.
		if !WantsHTML(r) || !strings.HasPrefix(r.UserAgent(), "Mozilla/") || WantsJSON(r) {
			next.ServeHTTP(w, r)
			return
		}

		capture := &errorCapture{ResponseWriter: w}
		next.ServeHTTP(capture, r)
		if capture.status == 0 {
			return
		}

		e := &Error{Status: capture.status, Text: string(capture.text)}
		if path, _, _ := strings.Cut(r.URL.Path, "@"); e.Status == http.StatusNotFound && len(path) <= 200 {
			e.Search = strings.Trim(unescape(path), "/")
		}
		s.sendErrorPage(w, withSession(r), e)
	})
}

// errorCapture is a ResponseWriter that captures plain-text errors and passes other responses
// through.
type errorCapture struct {
	http.ResponseWriter
	status int // status of the captured error, or 0 if there is none
	text   []byte
}

func (w *errorCapture) WriteHeader(status int) {
	if status >= http.StatusBadRequest && strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
		w.status = status
		return
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *errorCapture) Write(b []byte) (int, error) {
	if w.status == 0 {
		return w.ResponseWriter.Write(b)
	}

	w.text = append(w.text, b[:min(len(b), maxPlainError-len(w.text))]...)
	return len(b), nil
}

// Unwrap gives [http.ResponseController] access to the underlying writer.
func (w *errorCapture) Unwrap() http.ResponseWriter { return w.ResponseWriter }
