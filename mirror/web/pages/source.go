package pages

import (
	"cmp"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"

	"modmirror/mirror/artifact"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/stored"
)

type sourcePage struct {
	codeView
	Name       string // path of the file or directory in the module
	DocsURL    string // link to the documentation; empty if the directory is not a package
	Prev, Next int    // adjacent page numbers, or 0 if there is no such page

	Entries []browse.Entry // the listing of a directory; nil for a file

	File   browse.File
	Source *browse.Source // nil for a directory
	RawURL string
}

// IsMarkdown reports whether the file has a formatted view.
func (s sourcePage) IsMarkdown() bool { return isMarkdown(s.Name) }

// EntryURL returns the link to an entry of the directory.
func (s sourcePage) EntryURL(e browse.Entry) string {
	to := s.Root + layout.SourceURL(s.Header.Module.Path, s.Header.Module.Version, path.Join(s.Name, e.Name))
	if !e.IsDir && isMarkdown(e.Name) {
		to += formattedView
	}
	return to
}

// openTarget opens the zip that the URL names, and returns the name of the file or directory in it.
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
		Text:   mv.String() + " has no file " + strconv.Quote(artifact.Truncate(name, 200)),
		Link:   layout.SourceURL(mv.Path, mv.Version, ""),
		Label:  "See its files",
	}
}

func (p *codeHandler) serveSource(w http.ResponseWriter, r *http.Request) error {
	number, err := strconv.Atoi(cmp.Or(r.URL.Query().Get("page"), "1"))
	if err != nil || number < 1 || number > 100_000 {
		return layout.BadRequest("page must be a number from 1 to 100000")
	}

	v, zip, name, err := p.openTarget(r, "/src/")
	if err != nil {
		return err
	}
	defer zip.Close()

	mv := v.Module
	page := sourcePage{Name: name, Prev: number - 1}
	dir := name
	var more, isEmpty bool
	var body browse.Markup
	if file, ok := zip.Stat(name); ok {
		if page.Source, err = zip.Source(file, number); err != nil {
			return err
		}

		page.File = file
		page.RawURL = "/raw/" + strings.TrimPrefix(layout.SourceURL(mv.Path, mv.Version, name), "/src/")
		dir = strings.TrimSuffix(strings.TrimSuffix(name, path.Base(name)), "/")
		body = page.Source.Lines
		more, isEmpty = page.Source.More, body == ""
	} else {
		entries := zip.List(name)
		if len(entries) == 0 && name != "" {
			return noSuchFile(zip, name)
		}

		size := func(e browse.Entry) int { return len(mv.Path) + len(mv.Version) + len(name) + 2*len(e.Name) }
		for range number {
			page.Entries = layout.Fit(entries, size)
			entries = entries[len(page.Entries):]
		}
		more, isEmpty = len(entries) > 0, len(page.Entries) == 0
	}

	if isEmpty && number > 1 {
		return layout.NotFound("there is no page %d", number)
	}
	if more {
		page.Next = number + 1
	}

	if zip.HasPackage(dir) {
		page.DocsURL = layout.PackageURL(zip.ImportPath(dir), mv.Version)
	}
	page.codeView = p.newView(r, v, cmp.Or(name, "Source")+" - "+mv.String(), "Source", name, func(dir string) string {
		return layout.SourceURL(mv.Path, mv.Version, dir)
	})

	view, document := "source", ""
	if page.Source == nil {
		document = findReadme(zip.Module, name)
	} else if page.IsMarkdown() && r.URL.Query().Get("view") == "formatted" {
		view, document, body = "formatted", name, ""
	}
	if page.Document, err = cachedDocument(zip.Module, document, page.Root); err != nil {
		return err
	}
	return p.render(w, r, view, page, body, browse.Links{})
}

// serveRaw serves a file's raw contents. It holds a rendering slot only while it decompresses each
// chunk, so that a slow client cannot block other pages.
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
		free, err := p.large.Take(r)
		if err != nil {
			return err
		}
		defer free()
	}

	part := make([]byte, min(file.Size, largeBody))
	in := zip.Reader(file)
	defer in.Close()

	read := func(left int64) error {
		_, done, err := p.site.Costly(r)
		if err != nil {
			return err
		}
		defer done()

		part = part[:min(left, largeBody)]
		_, err = io.ReadFull(in, part)
		return err
	}
	if err := read(file.Size); err != nil {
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
		n, err := w.Write(part)
		left -= int64(n)
		if err != nil || left == 0 {
			return nil
		}
		if err := read(left); err != nil {
			return nil
		}
	}
}
