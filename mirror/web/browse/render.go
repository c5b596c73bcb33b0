package browse

import (
	"go/ast"
	"go/doc"
	"go/doc/comment"
	"net/url"
	"slices"
	"strconv"
	"time"
)

// renderer writes the documentation of one package.
type renderer struct {
	builder
	*parsedPackage
	outline builder

	doc      *doc.Package
	parser   *comment.Parser
	imports  map[string]map[string]string // each file's imports, keyed by file name; see importsOf
	names    map[string]bool              // the exported names of the package
	ids      map[string]bool              // the anchors already used on the page
	linked   []string                     // import paths of the other packages that the page links to
	deadline time.Time
	full     bool // the page has reached its size or time limit
}

func newRenderer(p *parsedPackage, examples []*ast.File) (r *renderer, err error) {
	r = &renderer{
		parsedPackage: p,
		imports:       map[string]map[string]string{},
		ids:           map[string]bool{},
		deadline:      time.Now().Add(maxRenderTime),
	}
	for _, file := range p.files {
		r.imports[p.fileName(file)] = importsOf(file)
	}

	if r.doc, err = p.exportedDocs(examples); err != nil {
		return nil, err
	}

	r.names = exportedNames(r.doc)

	// Turn [Name] in a comment into a link only if Name is exported, and thus has an anchor.
	r.parser = r.doc.Parser()
	isDeclared := r.parser.LookupSym
	r.parser.LookupSym = func(recv, name string) bool {
		return isDeclared(recv, name) && (r.names[recv] || r.names[name])
	}
	return r, nil
}

// exportedNames returns the set of a package's exported constants, variables, functions and types.
func exportedNames(d *doc.Package) map[string]bool {
	names := map[string]bool{}
	values := slices.Concat(d.Consts, d.Vars)
	funcs := slices.Clone(d.Funcs)
	for _, t := range d.Types {
		names[t.Name] = true
		values = append(values, t.Consts...)
		values = append(values, t.Vars...)
		funcs = append(funcs, t.Funcs...)
	}

	for _, v := range values {
		for _, name := range v.Names {
			names[name] = ast.IsExported(name)
		}
	}
	for _, f := range funcs {
		names[f.Name] = true
	}
	return names
}

// isFull reports whether the page has reached its size or time limit. When the limit is first
// reached, it adds a message to r.problems.
func (r *renderer) isFull() bool {
	if !r.full && (r.Len() > maxMarkup || time.Now().After(r.deadline)) {
		r.full = true
		r.problems = append(r.problems, "The documentation is too large, and its end is left out. Read the source.")
	}
	return r.full
}

// id marks an anchor as used and returns its HTML id attribute, or "" if it was already in use.
func (r *renderer) id(anchor string) string {
	if r.ids[anchor] {
		return ""
	}
	r.ids[anchor] = true
	return ` id="` + anchor + `"`
}

func permalink(anchor string) string {
	return ` <a class="self" href="#` + anchor + `" aria-label="Link here">¶</a>`
}

// render writes all sections of the page. Anchors and Go identifiers need no HTML escaping.
func (r *renderer) render() {
	d := r.doc
	if d.Doc != "" || len(d.Examples) > 0 {
		r.section("pkg-overview", "Overview", func() {
			for _, h := range r.comment(d.Doc) {
				r.outlineItem(h.DefaultID(), plainText(h.Text), "</li>")
			}
			r.examples("", d.Examples)
		})
	}

	if len(d.Consts)+len(d.Vars)+len(d.Funcs)+len(d.Types) > 0 {
		r.section("pkg-index", "Index", r.index)
	}
	if len(d.Consts) > 0 {
		r.section("pkg-constants", "Constants", func() { r.values(d.Consts) })
	}
	if len(d.Vars) > 0 {
		r.section("pkg-variables", "Variables", func() { r.values(d.Vars) })
	}
	if len(d.Funcs) > 0 {
		r.section("pkg-functions", "Functions", func() { r.funcs("h3", "", d.Funcs) })
	}
	if len(d.Types) > 0 {
		r.section("pkg-types", "Types", r.types)
	}

	if notes := d.Notes["BUG"]; len(notes) > 0 { // like go doc, show only BUG notes
		r.section("pkg-notes", "Notes", func() {
			r.html(`<h3 id="pkg-note-BUG">Bugs</h3><ul>`)
			for i := 0; i < len(notes) && !r.isFull(); i++ {
				r.html("<li>")
				r.comment(notes[i].Body)
				r.html("</li>")
			}
			r.html("</ul>")
		})
	}
}

// section writes a section and its entry in the outline. It calls contents to write the body.
func (r *renderer) section(anchor, title string, contents func()) {
	r.html("<section><h2", r.id(anchor), ">", title, permalink(anchor), "</h2>\n")
	r.outlineItem(anchor, title, "<ul>")
	contents()
	r.outline.html("</ul></li>")
	r.html("</section>\n")
}

// outlineItem starts a list item in the outline. The HTML in end follows the item's link, and
// either closes the item or opens a nested list.
func (r *renderer) outlineItem(anchor, label, end string) {
	r.outline.html(`<li><a href="#`, anchor, `">`)
	r.outline.text(label)
	r.outline.html("</a>", end)
}

const deprecatedMark = ` <span class="pill warn">deprecated</span>`

// index lists the declarations, and then the examples.
func (r *renderer) index() {
	var examples builder
	item := func(anchor, label, comment string, list []*doc.Example) {
		r.html(`<li><a href="#`, anchor, `">`)
		r.text(label)
		r.html("</a>")
		if isDeprecated(comment) {
			r.html(deprecatedMark)
		}
		examples.listExamples(anchor, list)
	}

	funcs := func(prefix string, list []*doc.Func) {
		for i := 0; i < len(list) && r.Len() < maxIndexMarkup; i++ {
			f := list[i]
			item(prefix+f.Name, r.signature(f.Decl), f.Doc, f.Examples)
			r.html("</li>\n")
		}
	}

	r.html(`<ul class="index">`)
	if len(r.doc.Consts) > 0 {
		r.html(`<li><a href="#pkg-constants">Constants</a></li>`)
	}
	if len(r.doc.Vars) > 0 {
		r.html(`<li><a href="#pkg-variables">Variables</a></li>`)
	}

	examples.listExamples("", r.doc.Examples)
	funcs("", r.doc.Funcs)
	for _, t := range r.doc.Types {
		if r.Len() >= maxIndexMarkup {
			r.html("<li>The rest of the index is left out.</li>")
			break
		}

		item(t.Name, "type "+t.Name, t.Doc, t.Examples)
		r.html("<ul>")
		funcs("", t.Funcs)
		funcs(t.Name+".", t.Methods)
		r.html("</ul></li>\n")
	}
	r.html("</ul>")

	if examples.Len() > 0 {
		r.html(`<h3 id="pkg-examples">Examples`, permalink("pkg-examples"), "</h3>")
		r.html(`<ul class="index">`, examples.String(), "</ul>")
		r.outlineItem("pkg-examples", "Examples", "</li>")
	}
}

func (b *builder) listExamples(name string, list []*doc.Example) {
	for _, e := range list {
		anchor, title, suffix := exampleNames(name, e)
		b.html(`<li><a href="#`, anchor, `">`, title, suffix, "</a></li>")
	}
}

// sourceLink returns an opening <a> tag that links to the source line of n.
func (r *renderer) sourceLink(n ast.Node) string {
	pos := r.position(n)
	page := ""
	if pos.Line > PageLines {
		page = "?page=" + strconv.Itoa((pos.Line-1)/PageLines+1)
	}

	file := escaper.Replace(url.PathEscape(pos.Filename))
	return `<a href="` + sourceMark + file + page + "#L" + strconv.Itoa(pos.Line) + `">`
}

// values writes declarations of constants or variables.
func (r *renderer) values(list []*doc.Value) {
	for _, v := range list {
		if r.isFull() {
			return
		}
		r.html(`<p class="view">`, r.sourceLink(v.Decl), "Source</a></p>")
		r.decl(v.Decl)
		r.comment(v.Doc)
	}
}

// heading writes the heading of a function or type. Its name links to the source.
func (r *renderer) heading(tag, anchor, keyword string, name *ast.Ident, comment string) {
	r.html("<", tag, r.id(anchor), ">")
	r.text(keyword)
	r.html(" ", r.sourceLink(name), name.Name, "</a>")
	if isDeprecated(comment) {
		r.html(deprecatedMark)
	}
	r.html(permalink(anchor), "</", tag, ">\n")
}

func (r *renderer) hasOutline() bool { return len(r.doc.Funcs)+len(r.doc.Types) <= maxOutline }

// funcs writes functions or methods, with headings of the given HTML tag. For methods, prefix is
// the start of their anchors, such as "Client.".
func (r *renderer) funcs(tag, prefix string, list []*doc.Func) {
	for _, f := range list {
		if r.isFull() {
			return
		}

		keyword := "func"
		if f.Recv != "" {
			keyword += " (" + f.Recv + ")"
		}
		if r.hasOutline() {
			r.outlineItem(prefix+f.Name, f.Name, "</li>")
		}

		r.heading(tag, prefix+f.Name, keyword, f.Decl.Name, f.Doc)
		r.decl(f.Decl)
		r.comment(f.Doc)
		r.examples(prefix+f.Name, f.Examples)
	}
}

// types writes each type, followed by its constants, variables, constructors and methods.
func (r *renderer) types() {
	for _, t := range r.doc.Types {
		if r.isFull() {
			return
		}

		start, end := "", "</li>"
		if len(t.Funcs)+len(t.Methods) > 0 {
			start = `<details><summary aria-label="Functions of ` + t.Name + `"></summary><ul>`
			end = "</ul></details></li>"
		}
		if r.hasOutline() {
			r.outlineItem(t.Name, t.Name, start)
		}

		r.heading("h3", t.Name, "type", t.Decl.Specs[0].(*ast.TypeSpec).Name, t.Doc)
		r.decl(t.Decl)
		r.comment(t.Doc)
		r.examples(t.Name, t.Examples)

		r.values(slices.Concat(t.Consts, t.Vars))
		r.funcs("h4", "", t.Funcs)
		r.funcs("h4", t.Name+".", t.Methods)

		if r.hasOutline() {
			r.outline.html(end)
		}
	}
}
