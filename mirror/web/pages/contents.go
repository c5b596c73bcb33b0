package pages

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"net/url"
	"path"
	"regexp"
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

// Limits of what a page shows of a zip. It says what it leaves out, and links the source.
const (
	maxReadme   = 512 << 10 // bytes
	maxLicence  = 64 << 10  // bytes of each
	maxLicences = 8
	maxImage    = 4 << 20 // bytes
)

// contents are the parts of the overview that depend only on the bytes of a version.
type contents struct {
	GoMod        goMod
	Readme       *textFile
	Licences     []textFile
	Packages     []browse.Package
	MorePackages int
}

// textFile is a rendered file of a zip.
type textFile struct {
	markdown.Document
	Name      string
	Truncated bool
}

type contentsKey struct {
	module  module.Version
	root    string // is in the links of the README
	withZip bool
}

// contentsOf returns the contents of v that its status allows. The overview never opens a refused
// zip, so that an admin can look at the status without a row in the audit.
func (s *overviewHandler) contentsOf(r *http.Request, v *stored.Version, root string) (*contents, error) {
	key := contentsKey{v.Module, root, v.State() == stored.Verified}
	if !key.withZip && (v.Mod.IsZero() || v.Refusal != nil && v.Rule() == nil && v.Removal() == nil) {
		return new(contents), nil // the go.mod is missing, or is a stranger's
	}
	if c, ok := s.contents.Get(key); ok && c.GoMod.Stored == !v.Mod.IsZero() {
		return c, nil
	}
	var z *stored.Zip
	if key.withZip { // before the turn, because the zip may have to come from a peer
		var err error
		if z, err = s.Modules.Zip(r, v.Module, s.Site.Turns(r)); err != nil {
			return nil, err
		}
		defer z.Close()
		z.Turn = nil // one turn covers the rest
	}
	ctx, done, err := s.Site.Costly(r)
	if err != nil {
		return nil, err
	}
	defer done()
	r, c := r.WithContext(ctx), new(contents)
	if data, err := s.Modules.GoMod(r, v.Module); err == nil || errors.Is(err, gomod.ErrTooLarge) {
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
	if c.Readme != nil && c.Readme.Plain { // perhaps only because the machine was busy
		ttl = time.Minute
	}
	s.contents.Put(key, c, c.size(), ttl)
	return c, nil
}

func (c *contents) size() int64 {
	n := 1024 + c.GoMod.size
	if c.Readme != nil {
		n += 2 * len(c.Readme.HTML) // with the headings
	}
	for _, f := range c.Licences {
		n += len(f.HTML)
	}
	for _, p := range c.Packages {
		n += 100 + len(p.Path) + len(p.Synopsis)
	}
	return int64(n)
}

var licenceName = regexp.MustCompile(`(?i)^((mit|bsd|apache)[-_.])?(un)?(licen[cs]e|copying|notice|patents)([-_.].*)?$`)

func (c *contents) readZip(z *stored.Zip, root string) error {
	packages, err := z.Packages("")
	if err != nil {
		return err
	}
	size := func(p browse.Package) int { return 2*len(p.Path) + len(p.Synopsis) }
	c.Packages = slices.Clone(layout.Fit(packages, size))
	c.MorePackages = len(packages) - len(c.Packages)
	for _, e := range z.List("") {
		if !e.IsDir && licenceName.MatchString(e.Name) && path.Ext(e.Name) != ".go" && len(c.Licences) < maxLicences {
			f, err := readText(z.Module, e.Name, maxLicence, markdown.Plain)
			if err != nil {
				return err
			}
			c.Licences = append(c.Licences, *f)
		}
	}
	name := findReadme(z.Module)
	if name == "" {
		return nil
	}
	render := markdown.Plain
	if ext := strings.ToLower(path.Ext(name)); ext == ".md" || ext == ".markdown" {
		render = func(text string) markdown.Document { return markdown.Render(text, readmeOptions(z.Module, name, root)) }
	}
	c.Readme, err = readText(z.Module, name, maxReadme, render)
	return err
}

func readText(m *browse.Module, name string, limit int64, render func(string) markdown.Document) (*textFile, error) {
	f, _ := m.Stat(name) // the name is from a listing
	data, err := m.Head(f, limit)
	return &textFile{render(markdown.Decode(data)), name, f.Size > limit}, err
}

// findReadme returns the name of the README, or "". It looks where GitHub does, but at the top first.
func findReadme(m *browse.Module) string {
	for _, dir := range []string{"", ".github", "docs"} {
		entries := m.List(dir)
		for _, ext := range []string{".md", ".markdown", "", ".txt", ".rst", ".adoc", ".org"} {
			for _, e := range entries {
				if !e.IsDir && strings.EqualFold(e.Name, "readme"+ext) {
					return path.Join(dir, e.Name)
				}
			}
		}
	}
	return ""
}

// imageTypes are the images that a page may show. SVG is none, because it can contain scripts.
var imageTypes = map[string]string{
	".gif": "image/gif", ".jpeg": "image/jpeg", ".jpg": "image/jpeg", ".png": "image/png", ".webp": "image/webp",
}

func findImage(m *browse.Module, name string) (f browse.File, contentType string, ok bool) {
	f, ok = m.Stat(name)
	contentType = imageTypes[strings.ToLower(path.Ext(name))]
	return f, contentType, ok && contentType != "" && f.Size <= maxImage
}

// readmeOptions leads the relative links of a README into the source of its module. A link that
// leaves the module, as in a repository with several, has no target.
func readmeOptions(m *browse.Module, readme, root string) markdown.Options {
	resolve := func(u *url.URL) (string, bool) {
		name := path.Join(path.Dir(readme), u.Path)
		if strings.HasPrefix(u.Path, "/") {
			name = path.Clean("." + u.Path)
		}
		if name == "." {
			return "", true
		}
		return name, name != ".." && !strings.HasPrefix(name, "../")
	}
	mv := m.Version
	return markdown.Options{IDPrefix: "readme-", Demote: true,
		Link: func(u *url.URL) string {
			name, ok := resolve(u)
			if _, isFile := m.Stat(name); !ok || !isFile && len(m.Files(name)) == 0 {
				return ""
			}
			return root + layout.SourceURL(mv.Path, mv.Version, name) + lineAnchor.FindString("#"+u.Fragment)
		},
		Image: func(u *url.URL) string {
			name, _ := resolve(u)
			if _, _, ok := findImage(m, name); !ok {
				return ""
			}
			return root + layout.ModuleURL(mv.Path, mv.Version+"/"+name)
		}}
}

var lineAnchor = regexp.MustCompile(`^#L[0-9]+`)

// serveImage sends an image of a zip. The type is fixed, so a browser runs nothing, whatever the
// bytes are. Only the zip's directory needs a turn, because a README may have many images.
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
		_, _ = io.Copy(w, body) // the client notices a short body by its length
	}
	return nil
}
