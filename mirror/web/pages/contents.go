package pages

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/mod/module"

	"modmirror/mirror/artifact"
	"modmirror/mirror/artifact/gomod"
	"modmirror/mirror/guard"
	"modmirror/mirror/web/browse"
	"modmirror/mirror/web/layout"
	"modmirror/mirror/web/markdown"
	"modmirror/mirror/web/stored"
)

// Limits on the files shown on the overview page. If the page omits something, it says so and links
// to the source. Sizes are in bytes, per file.
const (
	maxReadme   = 512 << 10
	maxLicence  = 64 << 10
	maxLicences = 8
	maxImage    = 4 << 20
)

// contents holds the cacheable parts of the overview page, which depend only on a version's files.
type contents struct {
	GoMod        goMod
	Readme       *textFile
	Licence      string // comma-separated names of the module's licences
	Licences     []textFile
	Packages     []browse.Package
	MorePackages int
}

type contentsKey struct {
	module module.Version
	// root is the site's URL prefix. It is part of the cache key because the README's links contain
	// it.
	root    string
	withZip bool
}

// contentsOf returns as much of v's contents as its status permits. It never opens a refused zip,
// so that an admin can check a version's status without creating an audit record.
func (s *overviewHandler) contentsOf(r *http.Request, v *stored.Version, root string) (*contents, error) {
	key := contentsKey{v.Module, root, v.State() == stored.Verified}
	isShadowed := v.Refusal != nil && v.Rule() == nil && v.Removal() == nil
	if !key.withZip && (v.Mod.IsZero() || isShadowed) {
		// Either no go.mod is stored, or it may belong to a stranger's module that uses the same
		// path. Show nothing.
		return new(contents), nil
	}

	if c, ok := s.contents.Get(key); ok && c.GoMod.Stored == !v.Mod.IsZero() {
		return c, nil
	}

	var z *stored.Zip
	// Open the zip before acquiring a rendering slot. It may have to be pulled from a peer, and we
	// should not hold the slot during that wait.
	if key.withZip {
		var err error
		if z, err = s.Modules.Zip(r, v.Module, s.Site.Turns(r)); err != nil {
			return nil, err
		}
		defer z.Close()
		// The call to Costly below acquires one rendering slot for all remaining work. Clear z.Turn
		// so that operations on the zip do not try to acquire a second one.
		z.Turn = nil
	}

	ctx, done, err := s.Site.Costly(r)
	if err != nil {
		return nil, err
	}
	defer done()
	r = r.WithContext(ctx)

	c := new(contents)
	data, err := s.Modules.GoMod(r, v.Module)
	if err == nil || errors.Is(err, gomod.ErrTooLarge) {
		c.GoMod = parseGoMod(data, err != nil)
	} else if !artifact.IsAbsent(err) && !guard.IsRefusal(err) {
		return nil, err
	}

	if key.withZip {
		if err := c.readZip(z, root); err != nil {
			return nil, err
		}
	}

	var ttl time.Duration
	// The README fell back to plain text. Rendering may have timed out only because the node was
	// busy, so cache this result briefly.
	if c.Readme != nil && c.Readme.Plain {
		ttl = time.Minute
	}
	s.contents.Put(key, c, c.size(), ttl)
	return c, nil
}

func (c *contents) size() int64 {
	n := 1024 + c.GoMod.size
	if c.Readme != nil {
		n += 2 * len(c.Readme.HTML) // doubled to account for the list of headings
	}
	for _, f := range c.Licences {
		n += len(f.HTML)
	}
	for _, p := range c.Packages {
		n += 100 + len(p.Path) + len(p.Synopsis)
	}
	return int64(n)
}

func (c *contents) readZip(z *stored.Zip, root string) error {
	packages, err := z.Packages("")
	if err != nil {
		return err
	}
	size := func(p browse.Package) int { return 2*len(p.Path) + len(p.Synopsis) }
	c.Packages = slices.Clone(layout.Fit(packages, size))
	c.MorePackages = len(packages) - len(c.Packages)

	for _, file := range licenceFiles(z.Module) {
		f, err := readText(z.Module, file.Name, maxLicence, markdown.Plain)
		if err != nil {
			return err
		}
		c.Licences = append(c.Licences, *f)
	}
	if c.Licence, err = licenceOf(z.Module); err != nil {
		return err
	}

	if name := findReadme(z.Module, ""); name != "" {
		c.Readme, err = readDocument(z.Module, name, root)
	}
	return err
}

// imageTypes are the images that a page may show. SVG is excluded, because it can contain scripts.
var imageTypes = map[string]string{
	".gif": "image/gif", ".jpeg": "image/jpeg", ".jpg": "image/jpeg", ".png": "image/png", ".webp": "image/webp",
}

func findImage(m *browse.Module, name string) (f browse.File, contentType string, ok bool) {
	f, ok = m.Stat(name)
	contentType = imageTypes[strings.ToLower(path.Ext(name))]
	return f, contentType, ok && contentType != "" && f.Size <= maxImage
}

// serveImage serves an image from a zip. The Content-Type is always a raster format, so a browser
// will not execute the file, whatever it contains. A README may have many images, so a rendering
// slot is held only to read the zip's directory, not to send the image.
func (s *overviewHandler) serveImage(w http.ResponseWriter, r *http.Request, mv module.Version, name string) error {
	if mv.Version == "" || imageTypes[strings.ToLower(path.Ext(name))] == "" {
		layout.Redirect(w, r, layout.SourceURL(mv.Path, cmp.Or(mv.Version, "latest"), name))
		return nil
	}

	z, err := s.Modules.Zip(r, mv, s.Site.Turns(r))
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
