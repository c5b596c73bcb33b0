package pages

import (
	"bufio"
	"bytes"
	"embed"
	"errors"
	"net/http"
	"path"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

//go:embed assets/code.* assets/moduleinfo.html
var codeAssets embed.FS

var codeTemplates = layout.NewTemplates(codeAssets, nil)

const largeBody = 2 << 20 // responses above this size in bytes are limited by codeHandler.largeResponses

type codeHandler struct {
	locator

	// largeResponses limits how many large responses are sent concurrently. A slow client pins its
	// page in memory, even after the cache has evicted it.
	largeResponses *layout.Slots
}

// NewCode returns a handler that serves the documentation and source code of stored modules:
//
//	/pkg/IMPORTPATH[@VERSION]   documentation; ?GOOS=windows chooses the platform
//	/src/MODULE@VERSION/NAME    a directory or a file; ?page=2 continues a long one,
//	                            and ?view=formatted formats Markdown
//	/raw/MODULE@VERSION/NAME    the bytes of a file, as plain text
//
// Every request opens the zip through package guard, which checks access, even if the page is
// cached. The cache holds nothing user-specific: links to other modules are filled in per request.
func NewCode(site *layout.Site, modules *stored.Modules) http.Handler {
	const maxLarge, maxLargePerClient = 8, 4
	return &codeHandler{
		locator:        locator{site: site, modules: modules},
		largeResponses: site.NewSlots(maxLarge, maxLargePerClient, "large pages"),
	}
}

func (p *codeHandler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	serve := p.serveDocs
	if strings.HasPrefix(r.URL.Path, "/src/") {
		serve = p.serveSource
	} else if strings.HasPrefix(r.URL.Path, "/raw/") {
		serve = p.serveRaw
	}

	p.site.CompressingHandler(func(w http.ResponseWriter, r *http.Request) error {
		if isQuery, err := p.resolveQuery(w, r); isQuery {
			return err
		}

		err := serve(w, r)
		if errors.Is(err, browse.ErrSyntax) {
			return layout.Errorf(http.StatusUnprocessableEntity,
				"this mirror cannot read the Go files of the package; see their source")
		}
		return err
	}).ServeHTTP(w, r)
}

// open opens a version's zip. Operations on the zip wait for a rendering slot (see
// [layout.Site.AcquireSlot]) unless their result is cached.
func (p *codeHandler) open(r *http.Request, mv module.Version) (*stored.Zip, error) {
	return p.modules.Zip(r, mv, p.site.SlotAcquirer(r))
}

// codeView is the template data shared by the documentation and source pages.
type codeView struct {
	layout.Frame
	Header   layout.ModuleHeader
	Refused  bool      // the version is refused, so only an admin gets this page
	Crumbs   []link    // breadcrumbs from the module to the current file or directory
	Document *textFile // the README or Markdown file to display, or nil
}

type link struct{ Name, URL string }

// newView returns the template data for the named file or directory. The url function builds the
// breadcrumb links.
func (p *codeHandler) newView(r *http.Request, v *stored.Version, title, tab, name string,
	url func(string) string) codeView {
	frame := p.site.Frame(r, title)

	crumbs := []link{{v.Module.Path, url("")}}
	for i := 1; i <= len(name); i++ {
		if i == len(name) || name[i] == '/' {
			crumbs = append(crumbs, link{path.Base(name[:i]), url(name[:i])})
		}
	}
	crumbs[len(crumbs)-1].URL = "" // the current page needs no link

	return codeView{
		Frame:   frame,
		Header:  v.Header(frame, tab),
		Refused: v.Refusal != nil,
		Crumbs:  crumbs,
	}
}

// bodyMark is the placeholder in a template where render inserts the page body.
const bodyMark = "<template></template>"

// render sends the named template, with body in place of bodyMark. The body can be as large as 30
// MB, so it is written straight to the client instead of being copied through the template.
func (p *codeHandler) render(w http.ResponseWriter, r *http.Request, name string, data any,
	body browse.Markup, links browse.Links) error {
	var page bytes.Buffer
	if err := codeTemplates.Execute(&page, name, data); err != nil {
		return err
	}

	if page.Len()+len(body) > largeBody {
		free, err := p.largeResponses.Take(r)
		if err != nil {
			return err
		}
		defer free()
	}

	layout.SetPageHeaders(w)
	if r.Method == http.MethodHead {
		return nil
	}

	before, after, _ := bytes.Cut(page.Bytes(), []byte(bodyMark))
	out := bufio.NewWriterSize(w, 32<<10)
	_, _ = out.Write(before) // write errors only mean that the client has disconnected
	_ = body.Write(out, links)
	_, _ = out.Write(after)
	_ = out.Flush()
	return nil
}
