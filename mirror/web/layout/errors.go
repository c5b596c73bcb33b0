package layout

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"golang.org/x/mod/module"

	"modmirror/mirror"
)

// Error is an error with its HTTP status. Its text is safe to show to the client.
type Error struct {
	Status int
	Text   string
	Link   string // optional path of a helpful page on this site, without [Address.Root]
	Label  string // the text of Link

	// The remaining fields are optional suggestions that the error page offers to the user.
	Fetch   module.Version // a module or package that the page offers to fetch
	Search  string         // a suggested search query
	Outside string         // a link to the corresponding page on pkg.go.dev
}

// Error returns e.Text.
func (e *Error) Error() string { return e.Text }

// Errorf returns an [Error] with the given HTTP status and a formatted message.
func Errorf(status int, format string, args ...any) error {
	return &Error{Status: status, Text: fmt.Sprintf(format, args...)}
}

// NotFound returns an [Error] with the status 404.
func NotFound(format string, args ...any) error { return Errorf(http.StatusNotFound, format, args...) }

// BadRequest returns an [Error] with the status 400.
func BadRequest(format string, args ...any) error {
	return Errorf(http.StatusBadRequest, format, args...)
}

// ErrorOf returns the HTTP status of err, and a text that is safe to show to the client. Errors
// from package mirror get the same status as in a response to the go command. In particular, an
// internal failure is never reported as 404.
func ErrorOf(err error) *Error {
	if e, ok := errors.AsType[*Error](err); ok {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return &Error{Status: http.StatusServiceUnavailable, Text: "the request timed out; try again"}
	}
	return &Error{Status: mirror.StatusOf(err), Text: mirror.Reason(err)}
}

// SendError sends an error page to a browser, and plain text to other clients. The router turns a
// 401 for a browser into a redirect to /signin.
func (s *Site) SendError(w http.ResponseWriter, r *http.Request, err error) {
	e := ErrorOf(err)
	switch {
	case e.Status == http.StatusUnauthorized:
		w.Header().Set("WWW-Authenticate", `Basic realm="modmirror", charset="UTF-8"`)
		e = &Error{
			Status: e.Status,
			Text:   e.Text + "\n" + LoginAdvice(r),
			Link:   e.Link,
			Label:  e.Label,
		}
	case e.Status == http.StatusTooManyRequests, e.Status >= http.StatusServiceUnavailable:
		w.Header().Set("Retry-After", "5")
	}

	if WantsHTML(r) && !WantsJSON(r) {
		s.sendErrorPage(w, r, e)
	} else {
		SendText(w, r, e.Status, e.Text+"\n")
	}
}

func (s *Site) sendErrorPage(w http.ResponseWriter, r *http.Request, e *Error) {
	data := struct {
		Frame
		Problem *Error
	}{s.Frame(r, http.StatusText(e.Status)), e}
	if sharedTemplates.Render(w, r, e.Status, "error", data) != nil {
		SendText(w, r, e.Status, e.Text+"\n")
	}
}

// LoginAdvice returns instructions for getting a token, using the mirror address that r was sent
// to.
func LoginAdvice(r *http.Request) string {
	return "to get a token, open the mirror in a browser, or run: modmirror login " + AddressOf(r).String()
}
