// Package layout provides what all web pages share: the header, menu and footer, the style sheet,
// error pages, security headers, links, and rate limits for expensive pages.
//
// A package that serves pages embeds an "assets" directory with its templates and style sheets:
//
//	//go:embed assets
//	var files embed.FS
//	var templates = layout.NewTemplates(files, nil)
//
// Each template starts with {{template "top" .}} and ends with {{template "bottom" .}}. Its data
// embeds a [Frame]. Every link starts with {{.Root}}, the path prefix of a load balancer.
//
// # Promises
//
//   - Pages are complete without JavaScript.
//   - The Content Security Policy allows only styles, scripts and images from this server.
//   - No cache may keep a page, because pages depend on the reader's rights.
package layout

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"modmirror/mirror/base/lru"
)

// Config configures a [Site]. The zero value is a site without logins.
type Config struct {
	Version string // the version of modmirror
	SignIn  bool   // people can sign in at /signin

	// Visitor identifies the sender of a request. If it is nil, all visitors are anonymous.
	Visitor func(*http.Request) Visitor
	// Client returns the address of the sender. If it is nil, there are no limits per client.
	Client func(*http.Request) netip.Addr
	// Downloads returns the number of module requests so far. Pages slow down while it rises.
	// If it is nil, they never do.
	Downloads func() uint64
}

// Visitor describes the current user, for display in the menu.
type Visitor struct {
	Name    string // empty for an anonymous user
	Admin   bool
	Session bool // whether the visitor has a browser session, and so can sign out
}

// Site renders the pages of one node. Make one with New.
type Site struct {
	config Config
	costly *costly
	pacer  pacer
}

// New returns a Site. It starts no goroutine.
func New(c Config) *Site {
	if c.Visitor == nil {
		c.Visitor = func(*http.Request) Visitor { return Visitor{} }
	}
	if c.Downloads == nil {
		c.Downloads = func() uint64 { return 0 }
	}

	s := &Site{config: c, pacer: pacer{paidAt: lru.New[reader, time.Time](1 << 20)}}
	s.costly = newCostly(s)
	return s
}

// Frame holds the template data for the header and footer of every page.
type Frame struct {
	Title, Host, Version string
	Root                 string // prefix of every link; see Address
	Here                 string // path and query of this page, without Root
	Query                string // the text in the search field
	Visitor              Visitor
	SignIn               bool // whether users can sign in at /signin
	Now                  time.Time
}

// Frame returns the header and footer data for the requested page.
func (s *Site) Frame(r *http.Request, title string) Frame {
	a := AddressOf(r)
	return Frame{
		Title:   title,
		Host:    a.Host + a.Root,
		Root:    a.Root,
		Here:    r.URL.RequestURI(),
		Version: s.config.Version,
		Visitor: s.config.Visitor(r),
		SignIn:  s.config.SignIn,
		Now:     time.Now().UTC(),
	}
}

// In reports whether the current URL starts with path. The menu uses it to highlight the active
// entry.
func (f Frame) In(path string) bool { return strings.HasPrefix(f.Here, path) }

// SignInURL returns the link that signs the visitor in, and then returns to this page.
func (f Frame) SignInURL() string {
	if f.In("/sign") {
		return f.Root + "/signin"
	}
	return f.Root + "/signin?next=" + url.QueryEscape(f.Here)
}

// Handler returns a handler that calls serve, and reports any error with [Site.SendError]. The
// serve function must not return an error after it has started the response.
func (s *Site) Handler(serve func(http.ResponseWriter, *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setCommonHeaders(w)
		if err := s.pace(r); err != nil {
			s.SendError(w, r, err)
			return
		}

		m := &meter{ResponseWriter: w}
		if err := serve(m, r); err != nil {
			s.SendError(m, r, err)
		}
		s.charge(r, m.cost())
	})
}

func setCommonHeaders(w http.ResponseWriter) {
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Cache-Control", "no-store")
}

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
	send(w, r, status, htmlType, b.Bytes())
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
	send(w, r, status, "text/plain; charset=utf-8", []byte(text))
}

// SendJSON sends v as indented JSON. If it returns an error, nothing has been written.
func SendJSON(w http.ResponseWriter, r *http.Request, v any) error {
	b, err := json.MarshalIndent(v, "", "\t")
	if err == nil {
		send(w, r, http.StatusOK, "application/json", append(b, '\n'))
	}
	return err
}

func send(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte) {
	setCommonHeaders(w)
	reply(w, r, status, contentType, body)
}

func reply(w http.ResponseWriter, r *http.Request, status int, contentType string, body []byte) {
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
	odd := func(c rune) bool { return c <= ' ' || c == '\\' || c == 0x7f }
	if !strings.HasPrefix(path, "/") || strings.HasPrefix(path, "//") || strings.ContainsFunc(path, odd) {
		return "/"
	}
	return path
}

// WantsHTML reports whether r comes from a browser rather than from a command.
func WantsHTML(r *http.Request) bool {
	return strings.Contains(r.Header.Get("Accept"), "text/html") && !strings.HasPrefix(r.UserAgent(), "curl/")
}

// WantsJSON reports whether r asks for a page as JSON, by ?format=json or its Accept header.
func WantsJSON(r *http.Request) bool {
	return r.URL.Query().Get("format") == "json" || strings.HasPrefix(r.Header.Get("Accept"), "application/json")
}

const formWait = 30 * time.Second // timeout for reading the body of a form

// ReadForm returns the fields in the body of a POST. The body may have at most limit bytes.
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
