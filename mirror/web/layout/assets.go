package layout

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"encoding/hex"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"path"
	"slices"
	"strings"
	"sync"
)

//go:embed assets
var files embed.FS

// AssetsPrefix is the URL path prefix of every style sheet, script and icon.
const AssetsPrefix = "/assets/"

// asset is a file that the pages refer to. Its name contains its hash, so it can be cached
// forever, and a cached page never gets the style sheet of another release.
type asset struct {
	Path      string
	Integrity string // hash for the HTML integrity attribute (W3C Subresource Integrity)
	bytes     []byte
}

var contentTypes = map[string]string{
	".css": "text/css; charset=utf-8",
	".js":  "text/javascript; charset=utf-8",
	".svg": "image/svg+xml",
}

// Templates holds a package's templates, style sheets and scripts, together with the shared ones
// from this package. They are loaded on first use, not at startup.
type Templates struct {
	parsed func() *template.Template
	assets func() []asset
}

// allTemplates lists all Templates. It is modified only during package initialization.
var allTemplates []*Templates

// sharedTemplates holds the templates and assets that are common to all pages.
var sharedTemplates = NewTemplates(embed.FS{}, nil)

// NewTemplates returns the templates in assets/*.html of the given file system, with funcs
// available to them. The rendered pages also load its assets/*.css and assets/*.js. NewTemplates
// may be called only during package initialization.
func NewTemplates(own embed.FS, funcs template.FuncMap) *Templates {
	t := new(Templates)
	t.assets = sync.OnceValue(func() []asset {
		return append(loadAssets(files), loadAssets(own)...)
	})

	// Using template.Must is safe: the templates are embedded, so a parse error can only be a bug.
	t.parsed = sync.OnceValue(func() *template.Template {
		set := template.New("").Funcs(sharedFuncs).Funcs(template.FuncMap{"assets": t.withSuffix}).Funcs(funcs)
		template.Must(set.ParseFS(files, "assets/*.html"))
		if names, _ := fs.Glob(own, "assets/*.html"); len(names) > 0 {
			template.Must(set.ParseFS(own, names...))
		}
		return set
	})

	allTemplates = append(allTemplates, t)
	return t
}

// Execute writes the named template to w.
func (t *Templates) Execute(w io.Writer, name string, data any) error {
	return t.parsed().ExecuteTemplate(w, name, data)
}

func (t *Templates) withSuffix(suffix string) []asset {
	return slices.DeleteFunc(slices.Clone(t.assets()), func(a asset) bool { return !strings.HasSuffix(a.Path, suffix) })
}

func loadAssets(from embed.FS) (list []asset) {
	names, _ := fs.Glob(from, "assets/*") // Glob fails only for a malformed pattern
	for _, file := range names {
		ext := path.Ext(file)
		if contentTypes[ext] == "" {
			continue
		}

		b, err := from.ReadFile(file)
		if err != nil {
			panic(err) // the file is embedded, so this is a bug
		}

		sum := sha256.Sum256(b)
		list = append(list, asset{
			Path:      "/" + strings.TrimSuffix(file, ext) + "." + hex.EncodeToString(sum[:8]) + ext,
			Integrity: "sha256-" + base64.StdEncoding.EncodeToString(sum[:]),
			bytes:     b,
		})
	}
	return list
}

// ServeAsset serves the files under [AssetsPrefix] for all registered Templates.
func ServeAsset(w http.ResponseWriter, r *http.Request) error {
	for _, t := range allTemplates {
		for _, a := range t.assets() {
			if a.Path == r.URL.EscapedPath() {
				w.Header().Set("Cache-Control", "public, max-age=31536000, immutable")
				w.Header().Set("Content-Security-Policy", "default-src 'none'") // an SVG can contain scripts
				writeResponse(w, r, http.StatusOK, contentTypes[path.Ext(a.Path)], a.bytes)
				return nil
			}
		}
	}
	return NotFound("there is no such file; reload the page that refers to it")
}
