package pages

import (
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"modmirror/mirror/artifact"
)

// wantHits checks the hits, each as "path" or "path#Name#Name", and whether the page is incomplete.
func (n *node) wantHits(login, text, want string, incomplete bool) {
	n.t.Helper()
	res := askJSON[searchResults](n, login, "/search?q="+url.QueryEscape(text))
	var got []string
	for _, h := range res.Hits {
		got = append(got, strings.Join(append([]string{max(h.Module, h.Package)}, h.Symbols...), "#"))
	}
	if all := strings.ReplaceAll(strings.Join(got, " "), corp, "corp/"); all != want || incomplete != (res.Incomplete != nil) {
		n.t.Errorf("%q finds %q %q, want %q", text, all, res.Incomplete, want)
	}
}

func TestSearch(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("aaa.org/yamlish@v1.0.0", "a.go", "// Package a parses invoices.\npackage a\nfunc Client() {}")
	n.add("gopkg.in/yaml.v3@v3.0.1")
	n.add(corp+"x/goyaml@v1.0.0", "a.go", "package a\nfunc Obsolete() {}")
	n.add(corp+"x/goyaml@v1.1.0", "a.go", "package a\nfunc NewClient() {}\nfunc Über() {}", "sub/b.go", "package sub")
	n.add(corp+"y@v1.0.0", "pay/a.go", "// Package pay sends <b>invoices</b>.\npackage pay\ntype Client int\nfunc (Client) Send() {}")
	const client = "corp/y/pay#Client#Client.Send"
	for text, want := range map[string]string{
		"":               "corp/x/goyaml corp/y aaa.org/yamlish gopkg.in/yaml.v3",
		"YAML":           "gopkg.in/yaml.v3 aaa.org/yamlish corp/x/goyaml",
		"client":         client + " corp/x/goyaml#NewClient",
		"pay.Client":     client,
		"client.send":    "corp/y/pay#Client.Send",
		"über":           "corp/x/goyaml#Über",
		"invoices sends": "corp/y/pay",
		"goyaml/sub":     "corp/x/goyaml/sub",
		"Obsolete":       "",
		"@v1.0.0":        "",

		"https://aaa.org/yamlish@v1.0.0":               "aaa.org/yamlish",
		" require aaa.org/yamlish v1.0.0 // indirect ": "aaa.org/yamlish",
		`import "aaa.org/yamlish/some/package"`:        "aaa.org/yamlish",
	} {
		n.wantHits("reader", text, want, false)
	}
	page := n.ask("reader", "/search?q=send").Body.String()
	if !strings.Contains(page, `href="/pkg/`+corp+`y/pay@v1.0.0#Client.Send"`) || strings.Contains(page, "<b>") {
		t.Errorf("the page lacks the anchor, or has the module's HTML:\n%s", page)
	}
	if w := n.ask("", "/search?q="+strings.Repeat("x", maxQueryLen+1)); w.Code != 400 {
		t.Errorf("a long text: %d", w.Code)
	}
}

// A search finds each module that has the text, page by page.
func TestSearchPages(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	var got, want []string
	for i := range 2*hitsPerPage + 1 {
		want = append(want, fmt.Sprintf("%s/m%03d", []string{corp + "a", "a.org"}[i/70], i))
		n.add(want[i] + "@v1.0.0")
	}
	for page := 1; page != 0; {
		res := askJSON[searchResults](n, "reader", fmt.Sprint("/search?q=/m&page=", page))
		for _, h := range res.Hits {
			got = append(got, h.Module)
		}
		page = res.Next
	}
	if !slices.Equal(got, want) {
		t.Errorf("the pages have %q", got)
	}
}

// A page is the same with and without modules that the reader may not download.
func TestSearchDoesNotDependOnPrivatePaths(t *testing.T) {
	t.Parallel()
	open, mixed := newNode(t), newNode(t)
	const goMod = "require example.com/m001 v1.0.0\n"
	for i := range hitsPerPage + 10 {
		for _, n := range []*node{open, mixed} {
			n.add(fmt.Sprintf("example.com/m%03d@v1.0.0", i), "go.mod", goMod)
		}
		v := mixed.add(fmt.Sprintf("%sm%03d@v1.0.0", corp, i), "go.mod", fmt.Sprint(goMod, "//", i), "a.go", "package a\nvar Needle int")
		if i%2 == 0 { // nor does a notice tell of their missing files
			delete(mixed.blobs, artifact.DigestOf(v.Zip))
			delete(mixed.blobs, artifact.DigestOf(v.Mod))
		}
	}
	now := regexp.MustCompile(`data-now="[^"]*"`)
	mixed.ask("reader", "/search") // indexes the names
	for _, url := range []string{"/search", "/search?q=needle", "/search?q=m0", "/search?q=m0&page=2", "/search?q=" + corp + "m001",
		"/dependents/example.com/m001", "/dependents/example.com/m001?format=json", "/dependents/" + corp + "m001"} {
		for _, login := range []string{"", "stranger"} {
			page := func(n *node) string { return now.ReplaceAllString(n.ask(login, url).Body.String(), "") }
			if without, with := page(open), page(mixed); without != with {
				t.Errorf("%s tells of private modules:\n%s\nwithout them:\n%s", url, with, without)
			}
		}
	}
}

func TestSearchHidesRefusedNames(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add(corp+"m@v1.0.0", "a.go", "package a\nvar NameOld int")
	v := n.add(corp+"m@v1.1.0", "a.go", "// Package a has a name.\npackage a\nvar NameNew int")
	n.wantHits("reader", "name", "corp/m#NameNew", false)
	v.Refusal = &artifact.PolicyError{Rule: "deny"} // the index does not know it yet
	n.wantHits("admin", "name", "", false)
	n.change(func() { n.refused[parse(corp+"m@v1.1.0")], n.epoch = true, n.epoch+1 })
	n.wantHits("reader", "name", "corp/m#NameOld", false)
	n.remove(corp + "m@v1.0.0")
	n.wantHits("reader", "name", "", false)
	n.wantHits("reader", "", "corp/m", false)
	n.remove(corp + "m@v1.1.0")
	n.wantHits("reader", "", "", false)
	n.change(func() { n.removals, n.epoch = nil, n.epoch+1 })
	n.wantHits("reader", "name", "corp/m#NameOld", false)
}

func TestIndexFollowsTheCatalog(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	v := n.add(corp+"m@v1.0.0", "a.go", "package a\nvar Late int", "go.mod", "require a.org/lib v1.0.0")
	if n.change(func() { clear(n.blobs) }); n.reads > 0 {
		t.Error("the index works before the first query")
	}
	n.wantHits("reader", "late", "", true)
	if d := askJSON[dependents](n, "reader", "/dependents/a.org/lib?"); d.Incomplete == nil {
		t.Error("the page does not say that a go.mod is missing")
	}
	n.change(func() { n.blobs[artifact.DigestOf(v.Zip)], n.blobs[artifact.DigestOf(v.Mod)] = v.Zip, v.Mod })
	n.wantHits("reader", "late", "corp/m#Late", false)
	if d := askJSON[dependents](n, "reader", "/dependents/a.org/lib?"); d.Incomplete != nil || d.Total != 1 {
		t.Errorf("after the go.mod has arrived: %+v", d)
	}
	reads := n.reads
	if n.wantHits("reader", "late", "corp/m#Late", false); n.reads != reads {
		t.Error("the index reads an unchanged catalog")
	}
	n.change(func() { n.changes = nil }) // another history of the same length
	n.add("a.org/restored@v1.0.0")
	n.wantHits("reader", "", "a.org/restored", false)
}

func TestDependents(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.add("a.org/lib@v1.2.0")
	for version, goMod := range map[string]string{
		"a.org/app@v1.9.0":      "require a.org/lib v1.0.0",
		"a.org/app@v1.10.0":     "require (\n\ta.org/lib v1.2.0 // indirect\n)",
		"a.org/app@v1.11.0":     "require a.org/lib v1.1.0", // is removed
		"a.org/ago@v1.0.0":      "require a.org/lib v1.0.0",
		"a.org/ago@v1.1.0":      "go 1.21",
		"a.org/broken@v1.0.0":   "require (",
		corp + "service@v0.1.0": "require a.org/lib v1.1.0 // not indirect",
	} {
		n.add(version, "go.mod", goMod)
	}
	n.remove("a.org/app@v1.11.0")
	list := func(query string) (rows []string) {
		for _, d := range askJSON[dependents](n, "reader", "/dependents/a.org/lib?"+query).List {
			rows = append(rows, fmt.Sprint(d.Path, " ", d.Requirement, " ", d.Newest, " ", d.Behind, d.Earlier))
		}
		return rows
	}
	if got, want := list(""), []string{
		corp + "service {v0.1.0 v1.1.0 false} v0.1.0 true []",
		"a.org/app {v1.10.0 v1.2.0 true} v1.10.0 false [{v1.9.0 v1.0.0 false}]",
		"a.org/ago {v1.0.0 v1.0.0 false} v1.1.0 false []",
	}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := list("version=v1.1.0"); len(got) != 1 {
		t.Errorf("the dependents of one version: %q", got)
	}
	if c := askJSON[dependents](n, "reader", "/dependents/a.org/lib?").Clients; c == nil || c.Total != 1 {
		t.Errorf("the clients: %+v", c)
	}
	for login, want := range map[string]string{"": "needs a login", "reader": ">behind<"} {
		if page := n.ask(login, "/dependents/a.org/lib").Body.String(); !strings.Contains(page, want) {
			t.Errorf("the page lacks %q:\n%s", want, page)
		}
	}
}
