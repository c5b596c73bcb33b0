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
//   - A page that shows a secret is never compressed.
package layout

import (
	"net/http"
	"net/netip"
	"net/url"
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
	// Downloads returns the number of module requests so far. While that number is rising, pages
	// are throttled to leave CPU time for the downloads. If Downloads is nil, they are not
	// throttled.
	Downloads func() uint64
}

// Visitor describes the current user, for display in the menu.
type Visitor struct {
	Name    string // empty for an anonymous user
	Admin   bool
	Session bool // whether the visitor has a browser session, and so can sign out
}

// Site renders the pages of one node. Use [New] to create a Site.
type Site struct {
	config  Config
	limiter *renderLimiter
	pacer   pacer

	compressors *Slots
}

// New returns a Site. It starts no goroutine.
func New(c Config) *Site {
	if c.Visitor == nil {
		c.Visitor = func(*http.Request) Visitor { return Visitor{} }
	}
	if c.Downloads == nil {
		c.Downloads = func() uint64 { return 0 }
	}

	s := &Site{config: c, pacer: pacer{debtEnds: lru.New[reader, time.Time](1 << 20)}}
	s.limiter = newRenderLimiter(s)
	s.compressors = s.NewSlots(maxCompressors, maxCompressors/2, "compressed pages")
	return s
}

// Frame holds the template data for the header and footer of every page.
type Frame struct {
	Title, Host, Version string
	Root                 string // prefix of every link; see Address
	Here                 string // path and query of this page, without Root
	Query                string // the text in the search field
	OwnSearch            bool   // the page has a search field, so the header needs none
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

		m := &countingWriter{ResponseWriter: w}
		if err := serve(m, r); err != nil {
			s.SendError(m, r, err)
		}
		s.charge(r, m.cost())
	})
}
