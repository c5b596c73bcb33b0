package browse

import (
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

var testLinks = Links{Source: "/src/", Packages: map[string]string{"io": "/io", "example.com/go-lib/v2": "/lib"}}

func complete(m Markup, links Links) string {
	var b strings.Builder
	_ = m.Write(&b, links) // a Builder does not fail
	return b.String()
}

// docsOf returns the documentation of the root, with its HTML.
func docsOf(t testing.TB, files map[string]string, goos string) (*Docs, string) {
	t.Helper()
	d, err := open(t, files).Docs("", goos)
	if err != nil {
		t.Fatal(err)
	}
	html := complete(d.Body, testLinks)
	checkSafe(t, html+string(d.Outline))
	return d, html
}

// checkSafe checks that html is well-formed, and has only harmless elements, attributes and links.
func checkSafe(t testing.TB, html string) {
	t.Helper()
	allowed := strings.Fields("root section div h2 h3 h4 p pre ul ol li a span mark details summary " +
		"id class href rel value tabindex aria-label")
	for in := xml.NewDecoder(strings.NewReader("<root>" + html + "</root>")); ; {
		token, err := in.Token()
		if err == io.EOF {
			return
		} else if err != nil {
			t.Fatalf("%v in %.2000q", err, html)
		}
		element, ok := token.(xml.StartElement)
		if ok && !slices.Contains(allowed, element.Name.Local) {
			t.Fatalf("the page has the element %v", element)
		}
		for _, a := range element.Attr {
			isLink := func(prefix string) bool { return strings.HasPrefix(a.Value, prefix) }
			if !slices.Contains(allowed, a.Name.Local) ||
				a.Name.Local == "href" && !slices.ContainsFunc([]string{"#", "/", "http://", "https://"}, isLink) {
				t.Fatalf("the page has the attribute %v", a)
			}
		}
	}
}

// wantText checks that text has each part. A part that starts with "!" must be absent.
func wantText(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if part, absent := strings.CutPrefix(part, "!"); strings.Contains(text, part) == absent {
			t.Errorf("has %q: %v, in %.3000s", part, absent, text)
		}
	}
}

func TestDocs(t *testing.T) {
	t.Parallel()
	d, html := docsOf(t, sample, "")
	for _, id := range strings.Fields(`pkg-overview pkg-index pkg-examples pkg-constants pkg-variables pkg-functions pkg-types
		pkg-notes pkg-note-BUG hdr-Getting_started example-package example-New example-Client.Do-Twice Client.Do Client.Level
		Client.Closer Client.Promoted example-List.Push Doer.Do High List.Push`) {
		wantText(t, html, ` id="`+id+`"`)
	}
	wantText(t, html,
		`<a href="#Client.Do">Client.Do</a>`, `<a href="/io#Reader">io.Reader</a>`, `<a href="/lib#Thing">Thing</a>`,
		`href="https://example.com/a?b=1&amp;c=2"`, `href="https://example.com/manual">manual</a>`, `<li value="2">`,
		`<span id="Client.Level">Level</span> <a href="#Level">Level</a>`, "Push(v Level)</pre>",
		`<a href="/src/m.go#L56">Do</a> <span class="pill warn">deprecated`, `<p class="notice warn">Deprecated: Use`,
		"<p>It greets.</p>", "<p>Output:</p><pre>&lt;hello&gt;", "// a remark</span></pre>", "It does nothing.",
		`"#Client.Level">Client.Level<`, `"#Doer.Do">Doer.Do<`, `"#List.Push">List.Push<`, "[inner]",
		"!secret", "!Output: new")
	wantText(t, complete(d.Body, Links{}), `<span id="Client.Thing">Thing</span> lib.Thing`, "!/lib")
	if want := []string{"C", "example.com/go-lib/v2", "io"}; !slices.Equal(d.Imports, want) {
		t.Errorf("Imports = %q, want %q", d.Imports, want)
	}
}

func TestPlatforms(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		files      map[string]string
		goos, want string
	}{
		"a chosen platform":     {sample, "windows", `windows/amd64 [linux/amd64 windows/amd64 darwin/amd64 js/wasm] []|"OnWindows"|!OnLinux`},
		"an unknown platform":   {sample, "<x>", `linux/amd64 [|"OnLinux"|!OnWindows`},
		"the same files":        {map[string]string{"a.go": "package m"}, "", "linux/amd64 [] []"},
		"only another platform": {map[string]string{"a_plan9.go": "package m; func P()"}, "linux", `plan9/amd64 [plan9/amd64]|no files for linux|"P"`},
		"no platform":           {map[string]string{"a.go": "//go:build tools\npackage m; func P()"}, "", `exclude all|!"P"`},
		"two package names": {map[string]string{"a.go": "package main; func A()", "b.go": "package main", "c.go": "package m; func C()"},
			"", `a.go is left out: it belongs to package main|"C"|!"A"`},
		"a command": {map[string]string{"a.go": "// It runs.\npackage main; func A()"}, "", `It runs.|"A"`},
	} {
		t.Run(name, func(t *testing.T) {
			d, html := docsOf(t, c.files, c.goos)
			wantText(t, fmt.Sprint(d.Platform, d.Platforms, d.Problems, html), strings.Split(c.want, "|")...)
		})
	}
}

const hostile = `// <script>alert(1)</script> <svg onload=alert(1)> [a] [b] [c] file:///etc/passwd javascript:alert(1)
// https://example.com/"onmouseover="alert(1) [x"y/z.A] ` + "\x01 \u202e" + `
//
// # <img src=x onerror=alert(1)> title
//
// [a]: javascript://%0aalert(1)
// [b]: data://text/html,<script>
// [c]: https://example.com/"><script>
package m

import x "a\x00\"><script>"

//line "><script>.go:7
const S, T = "</pre><script>", x.Y

type U struct{ F int ` + "`\"><script>`" + ` }
`

func TestHostileSource(t *testing.T) {
	t.Parallel()
	diamonds := ""
	for i := range 40 {
		diamonds += fmt.Sprintf("type T%d struct{ A%[1]d; B%[1]d }; type A%[1]d struct{ T%d }; type B%[1]d struct{ T%[2]d }\n", i, i+1)
	}
	many := strings.Repeat
	for name, c := range map[string]struct{ src, want string }{
		"markup":           {hostile, `&lt;script&gt;|<mark>U+202E</mark>|/src/a%27&amp;.go#L14`},
		"a long table":     {"package m; var V = []int{" + many("1,\n", 200_000) + "}\nfunc F()", `"V"|long value|#L200002`},
		"a long line":      {`package m; const C = "` + many("x", 5<<20) + `"`, `"C"|long value|!xxx`},
		"a long comment":   {"// " + many("http://a/(", 100_000) + "\npackage m", "the rest is in the source"},
		"a deep body":      {"package m; func F() " + many("{", 200_000) + many("}", 200_000), `"F"|!left out`},
		"a deep value":     {"package m; var V = " + many("(", 200_000) + "1" + many(")", 200_000), `"V"|long value`},
		"a deep type":      {"package m; type T " + many("struct{ F ", 50_000), "nested too deeply"},
		"a chain of types": {"package m; type T " + many("*", 200_000) + "int", "nested too deeply"},
		"many tokens":      {"package m; var " + many("A,", maxTokens/2) + "A int", "too large"},
		"many lines":       {"package m" + many("\n", maxLines+1), "too large"},
		"embedded types":   {"package m\n" + diamonds, "embed each other"},
		"a generic method": {"package m\ntype T int\nfunc (T) Map[U any](u U) {}\n", `"T.Map"|Map[U any](u U)|!newer Go`},
		"a newer body":     {"package m\nfunc F() { x := try f()? }\nfunc G() {}\n", `"F"|"G"|!newer Go`},
		"a newer decl":     {"package m\nenum E { A }\nfunc G() {}\nvar V int\n", `"V"|newer Go, in line 2`},
		"no Go at all":     {"\x00\xff", "newer Go, in line 1"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d, html := docsOf(t, map[string]string{"a'&.go": c.src}, "")
			wantText(t, fmt.Sprint(d.Problems, html), strings.Split(c.want, "|")...)
		})
	}
}

func TestSource(t *testing.T) {
	t.Parallel()
	long := strings.Repeat("x\n", PageLines)
	for name, c := range map[string]struct {
		file, text string
		page       int
		want       string
	}{
		"colours":       {"a.go", "func /* a\nb */ 1", 1, `<span class="k">func</span> <span class="c">/* a</span>` + "\n" + `</span><span id="L2">|1-2 false`},
		"markup":        {"a.svg", "<svg onload=x>", 1, "&lt;svg"},
		"CRLF":          {"a.go", "/*a\r\nb\rc*/\r\n", 1, "CRLF|/*a</span>\n|b␍c*/</span>\n"},
		"bidirectional": {"a.go", "// \u202e\u2066", 1, "hidden true|<mark>U+202E</mark><mark>U+2066</mark>"},
		"a BOM":         {"a.go", "\ufeffpackage", 1, "hidden false|>package<"},
		"Latin-1":       {"a.txt", "caf\xe9", 1, `not UTF-8|caf\xE9`},
		"UTF-16":        {"a.txt", "\xff\xfeh\x00i\x00", 1, "UTF-16|>hi\n"},
		"binary":        {"a.png", "PNG\x00", 1, "binary true|!PNG"},
		"a long line":   {"a.go", strings.Repeat("x", 5<<20) + "\ny", 1, "(5226496 more bytes)|2</a>y"},
		"a full page":   {"a", long, 1, "1-10000 false"},
		"a first page":  {"a", long + "y", 1, "1-10000 true|!>y"},
		"a second page": {"a", long + "y", 2, `10001-10001 false|"L10001"|!>x`},
	} {
		t.Run(name, func(t *testing.T) {
			m := open(t, map[string]string{c.file: c.text})
			s, err := m.Source(m.Files("")[0], c.page)
			if err != nil {
				t.Fatal(err)
			}
			checkSafe(t, string(s.Lines))
			wantText(t, fmt.Sprintf("%d-%d %v binary %v hidden %v %s %s", s.First, s.Last, s.More, s.Binary, s.Hidden, s.Notes, s.Lines),
				strings.Split(c.want, "|")...)
		})
	}
}

func TestEqualRequestsShareOneTurn(t *testing.T) {
	t.Parallel()
	m := open(t, sample)
	synctest.Test(t, func(t *testing.T) {
		var turns atomic.Int32
		var requests sync.WaitGroup
		start := make(chan struct{})
		m.Turn = func() (func(), error) { turns.Add(1); <-start; return func() {}, nil }
		request := func() {
			if _, err := m.Docs("", ""); err != nil {
				t.Error(err)
			}
		}
		for range 10 {
			requests.Go(request)
		}
		synctest.Wait()
		close(start)
		requests.Wait()
		if request(); turns.Load() != 1 {
			t.Errorf("%d turns, want 1", turns.Load())
		}
	})
}

// FuzzRender checks that any source gives safe HTML, and that the source view loses no line.
func FuzzRender(f *testing.F) {
	f.Add(sample["m.go"], sample["m_test.go"])
	f.Add(hostile, hostile+"func Example() { /* <b> */ }")
	f.Fuzz(func(t *testing.T, src, test string) {
		m := open(t, map[string]string{"a.go": src, "a_test.go": test})
		d, err := m.Docs("", "")
		if err != nil {
			t.Fatal(err)
		}
		checkSafe(t, complete(d.Body, testLinks)+string(d.Outline))
		if _, err := m.ExportedNames(""); err != nil {
			t.Fatal(err)
		}
		s, err := m.Source(m.Files("")[0], 1)
		if err != nil {
			t.Fatal(err)
		}
		checkSafe(t, string(s.Lines))
		if got := strings.Count(string(s.Lines), "\n"); got != s.Last {
			t.Errorf("%d lines are shown, want %d", got, s.Last)
		}
	})
}

// Each of these files would make go/parser or go/doc use thousands of times its size.
func TestInputThatMultiplies(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"group.go":  "package p\n// " + strings.Repeat("x", 10_000) + "\ntype (\n" + strings.Repeat("A int\n", 1000) + ")\n",
		"bytes.go":  "package p\n/*" + strings.Repeat("\xff", 2000) + "*/\n",
		"a_test.go": "package p_test\nimport (\n" + strings.Repeat("_ \"a\"\n", 300) + ")\nfunc Example() {}\n",
	} {
		docs, _ := docsOf(t, map[string]string{"p.go": "package p\n", name: text}, "")
		wantText(t, strings.Join(docs.Problems, "\n"), name, "left out")
	}
}
