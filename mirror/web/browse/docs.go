package browse

import (
	"path"
	"slices"
	"strings"
	"time"
)

const (
	maxMarkup      = 28 << 20      // page size in bytes after which declarations are omitted
	maxIndexMarkup = maxMarkup / 4 // page size in bytes after which index entries are omitted
	maxRenderTime  = 15 * time.Second
	// If a package has more than maxOutline functions and types, the page's outline omits them.
	maxOutline = 2000
)

// Docs is the documentation of a package for one platform. It uses the same anchors as pkg.go.dev.
type Docs struct {
	Package
	Deprecated bool
	Platform   Platform
	Platforms  []Platform // the platforms that the user can select; empty if all have the same files
	Files      []string   // names of the Go files for all platforms, without tests
	Imports    []string   // the packages imported by the files that are built on Platform
	Problems   []string   // messages for the user about omissions from the documentation

	Linked  []string // import paths that Body links to; the caller supplies their URLs in [Links]
	Outline Markup   // list items that link to the parts of Body
	Body    Markup
}

// Docs returns the documentation of the package in dir, for goos or else for the first platform
// that has files. The result is cached. The error matches [fs.ErrNotExist] if dir has no package.
func (m *Module) Docs(dir, goos string) (*Docs, error) {
	if !slices.ContainsFunc(platforms, func(p Platform) bool { return p.GOOS == goos }) {
		goos = defaultGOOS
	}

	return cached(m, "docs "+goos+" "+dir, func() (*Docs, int, error) { return m.renderDocs(dir, goos) })
}

// renderDocs implements Docs without the cache. It also returns the result's size in bytes.
func (m *Module) renderDocs(dir, goos string) (*Docs, int, error) {
	defer m.LockIfLarge(dir)()

	p, err := m.parse(dir, goos)
	if err != nil {
		return nil, 0, err
	}
	examples, err := m.parseExamples(p)
	if err != nil {
		return nil, 0, err
	}

	r, err := newRenderer(p, examples)
	if err != nil {
		return nil, 0, err
	}
	r.render()

	docs := &Docs{
		Package:    p.Package,
		Deprecated: isDeprecated(r.doc.Doc),
		Platform:   platforms[p.platform],
		Platforms:  p.platformChoices(),
		Problems:   p.problems,
		Outline:    Markup(r.outline.String()),
		Body:       Markup(r.String()),
	}
	docs.Synopsis = synopsis(r.doc.Doc)

	// The page links to each import, so add the imports to r.linked and omit those that addLinked
	// rejects. The pseudo-package "C" is listed without a link.
	isLeftOut := func(path string) bool { return path != "C" && !r.addLinked(path) }
	docs.Imports = slices.Clone(slices.DeleteFunc(r.doc.Imports, isLeftOut))
	docs.Linked = r.linked

	// Estimate the memory that the result takes in the cache.
	size := r.Cap() + r.outline.Cap() + 100*len(docs.Linked)
	for _, f := range m.GoFiles(dir) {
		if len(docs.Files) < maxGoFiles {
			docs.Files = append(docs.Files, strings.Clone(path.Base(f.Name)))
			size += 32 + len(f.Name)
		}
	}
	return docs, size, nil
}

// platformChoices returns the platforms to offer in the platform selector: the four most common
// ones, the current one, and any other that builds a distinct set of files.
func (p *parsedPackage) platformChoices() (list []Platform) {
	// Encode each platform's set of files as a string with one digit per file. For example, "101"
	// means that the first and third files are built.
	none := strings.Repeat("0", len(p.filePlatforms))
	seen := map[string]bool{}
	for i, platform := range platforms {
		files := []byte(none)
		for j, set := range p.filePlatforms {
			if set.has(i) {
				files[j] = '1'
			}
		}

		key := string(files)
		isOffered := i < commonPlatforms || i == p.platform || !seen[key]
		if key != none && isOffered {
			list = append(list, platform)
		}
		seen[key] = true
	}

	if len(seen) == 1 {
		return nil
	}
	return list
}
