package pages

import (
	"cmp"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/base/printable"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

// sourcePage is the template data for the page of a file or directory.
type sourcePage struct {
	codeView
	Name       string // path of the file or directory in the module
	DocsURL    string // link to the documentation; empty if the directory is not a package
	Prev, Next int    // adjacent page numbers, or 0 if there is no such page

	Entries []browse.Entry // the listing of a directory; nil for a file

	File   browse.File
	Source *browse.Source // nil for a directory
	RawURL string
	Image  string // the URL of the file as a picture, if it is one
}

// IsMarkdown reports whether the file is Markdown, and so can be shown formatted.
func (s sourcePage) IsMarkdown() bool { return isMarkdown(s.Name) }

// EntryURL returns the link to an entry of the directory.
func (s sourcePage) EntryURL(e browse.Entry) string {
	to := s.Root + layout.SourceURL(s.Header.Module.Path, s.Header.Module.Version, path.Join(s.Name, e.Name))
	if !e.IsDir && isMarkdown(e.Name) {
		to += formattedView
	}
	return to
}

// openTarget parses a URL of the form prefix + MODULE@VERSION/NAME. It returns the version, its
// open zip, and NAME. The caller must close the zip.
func (p *codeHandler) openTarget(r *http.Request, prefix string) (*stored.Version, *stored.Zip, string, error) {
	mv, name, err := layout.ParseTarget(r, prefix)
	if err != nil {
		return nil, nil, "", err
	}

	v, err := p.modules.Find(r, mv)
	if err != nil {
		return nil, nil, "", err
	}

	zip, err := p.open(r, v.Module)
	return v, zip, strings.TrimSuffix(name, "/"), err
}

func noSuchFile(zip *stored.Zip, name string) error {
	mv := zip.Version
	return &layout.Error{
		Status: http.StatusNotFound,
		Text:   mv.String() + " has no file " + strconv.Quote(printable.Truncate(name, 200)),
		Link:   layout.SourceURL(mv.Path, mv.Version, ""),
		Label:  "See its files",
	}
}

func (p *codeHandler) serveSource(w http.ResponseWriter, r *http.Request) error {
	pageNumber, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("page"), "1"))
	if err != nil || pageNumber < 1 || pageNumber > 100_000 {
		return layout.BadRequest("page must be a number from 1 to 100000")
	}

	v, zip, name, err := p.openTarget(r, "/src/")
	if err != nil {
		return err
	}
	defer zip.Close()

	mv := v.Module
	page := sourcePage{Name: name, Prev: pageNumber - 1}
	dir := name
	if file, isFile := zip.Stat(name); isFile {
		parent, _ := path.Split(name)
		dir = strings.TrimSuffix(parent, "/")
		page.RawURL = "/raw/" + strings.TrimPrefix(layout.SourceURL(mv.Path, mv.Version, name), "/src/")
		page.Image = imageURL(zip.Module, name, layout.AddressOf(r).Root)
		err = page.loadFile(zip, file, pageNumber)
	} else {
		err = page.loadDirectory(zip, mv, pageNumber)
	}
	if err != nil {
		return err
	}

	if zip.HasPackage(dir) {
		page.DocsURL = layout.PackageURL(zip.ImportPath(dir), mv.Version)
	}
	title := cmp.Or(name, "Source") + " - " + mv.String()
	page.codeView = p.newView(r, v, title, "Source", name, func(dir string) string {
		return layout.SourceURL(mv.Path, mv.Version, dir)
	})

	templateName := "source"
	var document string // the file to show as a formatted document, if any
	var body browse.Markup
	switch {
	case page.Source == nil: // a directory
		document = findReadme(zip.Module, name)
	case page.IsMarkdown() && r.URL.Query().Get("view") == "formatted":
		templateName = "formatted"
		document = name
	default:
		body = page.Source.Lines
	}

	base := linkBase{root: page.Root, repository: repositoryOf(r, p.modules, v).Name}
	if page.Document, err = cachedDocument(zip.Module, document, base); err != nil {
		return err
	}
	return p.render(w, r, templateName, page, body, browse.Links{})
}

// loadFile fills in s with one page of the lines of a file. Page numbers start at 1.
func (s *sourcePage) loadFile(zip *stored.Zip, file browse.File, pageNumber int) error {
	source, err := zip.Source(file, pageNumber)
	if err != nil {
		return err
	}
	if source.Lines == "" && pageNumber > 1 {
		return layout.NotFound("there is no page %d", pageNumber)
	}

	s.File = file
	s.Source = source
	if source.More {
		s.Next = pageNumber + 1
	}
	return nil
}

// loadDirectory fills in s with one page of the entries of the directory s.Name.
func (s *sourcePage) loadDirectory(zip *stored.Zip, mv module.Version, pageNumber int) error {
	remaining := zip.List(s.Name)
	if len(remaining) == 0 && s.Name != "" {
		return noSuchFile(zip, s.Name)
	}

	// The number of entries on a page depends on the lengths of their names. To find where the
	// requested page starts, lay out all the pages before it.
	rowSize := func(e browse.Entry) int { return len(mv.Path) + len(mv.Version) + len(s.Name) + 2*len(e.Name) }
	for range pageNumber {
		s.Entries = layout.Fit(remaining, rowSize)
		remaining = remaining[len(s.Entries):]
	}
	if len(s.Entries) == 0 && pageNumber > 1 {
		return layout.NotFound("there is no page %d", pageNumber)
	}

	if len(remaining) > 0 {
		s.Next = pageNumber + 1
	}
	return nil
}

// serveRaw serves a file's raw contents. It holds a rendering slot (see [layout.Site.AcquireSlot])
// only while it decompresses each chunk, so that a slow client cannot block other pages.
func (p *codeHandler) serveRaw(w http.ResponseWriter, r *http.Request) error {
	_, zip, name, err := p.openTarget(r, "/raw/")
	if err != nil {
		return err
	}
	defer zip.Close()

	file, ok := zip.Stat(name)
	if !ok {
		return noSuchFile(zip, name)
	}

	if file.Size > largeBody {
		free, err := p.largeResponses.Take(r)
		if err != nil {
			return err
		}
		defer free()
	}

	chunk := make([]byte, min(file.Size, largeBody))
	in := zip.Reader(file)
	defer in.Close()

	readChunk := func(left int64) error {
		_, done, err := p.site.AcquireSlot(r)
		if err != nil {
			return err
		}
		defer done()

		chunk = chunk[:min(left, largeBody)]
		_, err = io.ReadFull(in, chunk)
		return err
	}
	if err := readChunk(file.Size); err != nil {
		return err
	}

	h := w.Header()
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("Content-Security-Policy", "default-src 'none'; sandbox")
	h.Set("Cross-Origin-Resource-Policy", "same-origin")
	h.Set("Content-Length", strconv.FormatInt(file.Size, 10)) // lets the client detect a truncated body
	if r.Method == http.MethodHead {
		return nil
	}

	// The status goes out with the first chunk. After that, all we can do about an error is to cut
	// the body short.
	left := file.Size
	for {
		n, err := w.Write(chunk)
		left -= int64(n)
		if err != nil || left == 0 {
			return nil
		}
		if err := readChunk(left); err != nil {
			return nil
		}
	}
}
