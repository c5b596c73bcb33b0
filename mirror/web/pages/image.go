package pages

import (
	"cmp"
	"io"
	"net/http"
	"path"
	"strconv"
	"strings"

	"golang.org/x/mod/module"

	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
)

const maxImage = 4 << 20 // images above this size in bytes are not shown

// imageTypes maps the extensions of the images that a page may show to their content types.
var imageTypes = map[string]string{
	".avif": "image/avif", ".gif": "image/gif", ".jpeg": "image/jpeg", ".jpg": "image/jpeg", ".png": "image/png",
	".svg": svgType, ".webp": "image/webp",
}

const svgType = "image/svg+xml"

// imagePolicy lets an SVG use only the styles, pictures and fonts that are inside it.
const imagePolicy = "default-src 'none'; style-src 'unsafe-inline'; img-src data:; font-src data:; sandbox"

func imageType(name string) string { return imageTypes[strings.ToLower(path.Ext(name))] }

// findImage looks up a file in m, and reports whether its type and size allow it to be shown.
func findImage(m *browse.Module, name string) (f browse.File, contentType string, ok bool) {
	f, ok = m.Stat(name)
	contentType = imageType(name)
	return f, contentType, ok && contentType != "" && f.Size <= maxImage
}

// imageURL returns the URL at which serveImage serves a file of m, or "" if it does not.
func imageURL(m *browse.Module, name, root string) string {
	if _, _, ok := findImage(m, name); !ok {
		return ""
	}
	return root + layout.ModuleURL(m.Version.Path, m.Version.Version+"/"+name)
}

// serveImage serves an image from a zip.
//
// In an <img>, a browser runs no script of an SVG and loads nothing for it. As a document, an SVG
// could still open connections and imitate a page of this site, which no policy prevents. So a
// browser that opens one gets its source page, and imagePolicy is only the second defence.
//
// A README may have many images, and there are few rendering slots (see [layout.Site.AcquireSlot]).
// So a slot is held only to read the zip's directory, not to send the image.
func (s *overviewHandler) serveImage(w http.ResponseWriter, r *http.Request, mv module.Version, name string) error {
	opensSVG := imageType(name) == svgType && layout.WantsHTML(r)
	if mv.Version == "" || imageType(name) == "" || opensSVG {
		layout.Redirect(w, r, layout.SourceURL(mv.Path, cmp.Or(mv.Version, "latest"), name))
		return nil
	}

	z, err := s.Modules.Zip(r, mv, s.Site.SlotAcquirer(r))
	if err != nil {
		return err
	}
	defer z.Close()

	f, contentType, ok := findImage(z.Module, name)
	if !ok {
		return layout.NotFound("%s has no such image of at most %d MiB", mv, maxImage>>20)
	}

	w.Header().Set("Content-Type", contentType)
	w.Header().Set("Content-Length", strconv.FormatInt(f.Size, 10))
	w.Header().Set("Content-Security-Policy", imagePolicy)
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")

	if r.Method != http.MethodHead {
		body := z.Reader(f)
		defer body.Close()
		_, _ = io.Copy(w, body) // the client can detect a truncated body from Content-Length
	}
	return nil
}
