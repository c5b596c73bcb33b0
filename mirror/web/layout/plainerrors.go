package layout

import (
	"net/http"
	"strings"
)

const maxPlainError = 4 << 10 // bytes

// ErrorsAsPages turns the plain-text errors of next into pages, if the client is a browser. The
// function signedIn adds the browser's session to a request, for the menu.
func (s *Site) ErrorsAsPages(next http.Handler, signedIn func(*http.Request) *http.Request) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Some HTTP libraries accept HTML by default, and their users need the text.
		if !WantsHTML(r) || !strings.HasPrefix(r.UserAgent(), "Mozilla/") || WantsJSON(r) {
			next.ServeHTTP(w, r)
			return
		}

		held := &heldError{ResponseWriter: w}
		next.ServeHTTP(held, r)
		if held.status == 0 {
			return
		}

		e := &Error{Status: held.status, Text: string(held.text)}
		if path, _, _ := strings.Cut(r.URL.Path, "@"); e.Status == http.StatusNotFound && len(path) <= 200 {
			e.Search = strings.Trim(unescape(path), "/")
		}
		s.sendErrorPage(w, signedIn(r), e)
	})
}

// heldError holds back an error in plain text, and passes on every other answer.
type heldError struct {
	http.ResponseWriter
	status int // 0: nothing is held back
	text   []byte
}

func (w *heldError) WriteHeader(status int) {
	if status >= http.StatusBadRequest && strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
		w.status = status
		return
	}
	w.ResponseWriter.WriteHeader(status)
}

func (w *heldError) Write(b []byte) (int, error) {
	if w.status == 0 {
		return w.ResponseWriter.Write(b)
	}

	w.text = append(w.text, b[:min(len(b), maxPlainError-len(w.text))]...)
	return len(b), nil
}

// Unwrap is for [http.ResponseController].
func (w *heldError) Unwrap() http.ResponseWriter { return w.ResponseWriter }
