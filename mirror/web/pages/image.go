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

// imageTypes maps the extensions of the images that a page may show to their content types. SVG is
// excluded, because it can contain scripts.
var imageTypes = map[string]string{
	".gif": "image/gif", ".jpeg": "image/jpeg", ".jpg": "image/jpeg", ".png": "image/png", ".webp": "image/webp",
}

// findImage looks up a file in m, and reports whether its type and size allow it to be shown.
func findImage(m *browse.Module, name string) (f browse.File, contentType string, ok bool) {
	f, ok = m.Stat(name)
	contentType = imageTypes[strings.ToLower(path.Ext(name))]
	return f, contentType, ok && contentType != "" && f.Size <= maxImage
}

// serveImage serves an image from a zip. The Content-Type is always a raster format, so a browser
// will not execute the file, whatever it contains. A README may have many images, and there are few
// rendering slots (see [layout.Site.AcquireSlot]). So a slot is held only to read the zip's
// directory, not to send the image.
func (s *overviewHandler) serveImage(w http.ResponseWriter, r *http.Request, mv module.Version, name string) error {
	if mv.Version == "" || imageTypes[strings.ToLower(path.Ext(name))] == "" {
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
	w.Header().Set("Content-Security-Policy", "default-src 'none'; sandbox")
	w.Header().Set("Cross-Origin-Resource-Policy", "same-origin")

	if r.Method != http.MethodHead {
		body := z.Reader(f)
		defer body.Close()
		_, _ = io.Copy(w, body) // the client can detect a truncated body from Content-Length
	}
	return nil
}
