package layout

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// ContentPolicy is the Content Security Policy of pages. It allows only files from this server, so
// text that is injected into a page cannot act as a script or a style.
const ContentPolicy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; " +
	"connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"

// Render sends the named template as the response. If it returns an error, nothing has been
// written.
func (t *Templates) Render(w http.ResponseWriter, r *http.Request, status int, name string, data any) error {
	var b bytes.Buffer
	if err := t.Execute(&b, name, data); err != nil {
		return fmt.Errorf("page %s: %w", name, err)
	}

	SetPageHeaders(w)
	sendUncached(w, r, status, htmlType, b.Bytes())
	return nil
}

const htmlType = "text/html; charset=utf-8"

// SetPageHeaders sets the response headers for an HTML page. Call it directly to stream a page that
// is too large for [Templates.Render] to buffer.
func SetPageHeaders(w http.ResponseWriter) {
	setCommonHeaders(w)
	h := w.Header()
	h.Set("Content-Type", htmlType)
	h.Set("Content-Security-Policy", ContentPolicy)
	h.Set("X-Frame-Options", "DENY")
	h.Set("Referrer-Policy", "same-origin") // with no-referrer, forms would send "Origin: null"
}

// SendText sends a plain-text response. Its headers prevent browsers from executing anything, so
// the text may be untrusted, such as a file from a module.
func SendText(w http.ResponseWriter, r *http.Request, status int, text string) {
	w.Header().Set("Content-Security-Policy", "default-src 'none'; sandbox")
	sendUncached(w, r, status, "text/plain; charset=utf-8", []byte(text))
}

// SendJSON sends v as indented JSON. If it returns an error, nothing has been written.
func SendJSON(w http.ResponseWriter, r *http.Request, v any) error {
	b, err := json.MarshalIndent(v, "", "\t")
	if err != nil {
		return err
	}
	sendUncached(w, r, http.StatusOK, "application/json", append(b, '\n'))
	return nil
}

func sendUncached(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte) {
	setCommonHeaders(w)
	writeResponse(w, r, status, contentType, body)
}

func writeResponse(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte) {
	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.Itoa(len(body)))
	w.WriteHeader(status)
	if r.Method != http.MethodHead {
		_, _ = w.Write(body) // the client can detect a truncated body from Content-Length
	}
}

// Redirect redirects the browser to a path on this site, such as "/account?added=1". It prepends
// [Address.Root]. The path may be untrusted: anything that could point to another site becomes "/".
func Redirect(w http.ResponseWriter, r *http.Request, path string) {
	setCommonHeaders(w)
	w.Header().Set("Location", AddressOf(r).Root+LocalPath(path))
	w.WriteHeader(http.StatusSeeOther)
}

// LocalPath returns path if a browser would resolve it within this site, and "/" otherwise.
func LocalPath(path string) string {
	isUnsafe := func(c rune) bool { return c <= ' ' || c == '\\' || c == 0x7f }
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.ContainsFunc(path, isUnsafe) {
		return "/"
	}
	return path
}

func setCommonHeaders(w http.ResponseWriter) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
}
