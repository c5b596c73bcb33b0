package markdown

import (
	"encoding/xml"
	"fmt"
	"html/template"
	"io"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

var options = Options{IDPrefix: "r-", Demote: true,
	Link: func(u *url.URL) string { return "/src/" + url.PathEscape(u.Path) },
	Image: func(u *url.URL) string {
		if u.Path == "logo.png" || u.Path == "dark.png" {
			return "/img/" + u.Path
		}
		return ""
	},
	HighlightGo: func(code string) template.HTML { return template.HTML("<b>" + escape(code) + "</b>") },
}

const start = `<span class="start" id="r-"><span id="r-top"></span><span id="r-readme"></span></span>`

// rendered returns the HTML of text, without line breaks and the anchors of its start.
func rendered(text string) string {
	return strings.TrimPrefix(strings.ReplaceAll(string(Render(text, options).HTML), "\n", ""), start)
}

func TestRender(t *testing.T) {
	t.Parallel()
	const rel = ` rel="nofollow noreferrer"`
	for name, c := range map[string][2]string{
		"headings":         {"# A *b*!\n## A b\n[x](#a-b)", `<h2 id="r-a-b">A <em>b</em>!</h2><h3 id="r-a-b-1">A b</h3><p><a href="#r-a-b">x</a></p>`},
		"table":            {"|a|\n|-:|\n|b|", `<table><thead><tr><th class="align-right">a</th></tr></thead><tbody><tr><td class="align-right">b</td></tr></tbody></table>`},
		"code":             {"```sh\n<b>&\n```", `<pre><code>&lt;b&gt;&amp;</code></pre>`},
		"relative link":    {"[a](doc.md)", `<p><a href="/src/doc.md">a</a></p>`},
		"no scheme":        {"[a](//example.com/x)", `<p><a href="https://example.com/x"` + rel + `>a</a></p>`},
		"badge":            {"[![CI](https://example.com/b.svg)](https://example.com)", `<p><a href="https://example.com"` + rel + `><span class="image">CI</span></a></p>`},
		"image of the zip": {`<img src=logo.png width="80px" alt='a>b'>`, `<img loading="lazy" src="/img/logo.png" alt="a&gt;b" width="80"/>`},
		"centred title":    {`<H1 ALIGN="center" class="bad" id="main">T<br>x</H1>`, `<h2 id="r-tx" class="align-center"><span id="r-main"></span>T<br/>x</h2>`},
		"details":          {"<details><summary>S</summary>\n\n*a*\n\n</details>", `<details><summary>S</summary><p><em>a</em></p></details>`},
		"tasks":            {"- [x] a\n- [ ] b", `<ul><li><span class="task">☑</span> a</li><li><span class="task">☐</span> b</li></ul>`},
		"comment":          {"<!-- <b> -->\na", `<p>a</p>`},
		"script":           {"<script>alert(1)</script>\na", `<p>a</p>`},
		"tag as a word":    {"a <title> b", `<p>a  b</p>`},
		"tags after it":    {"a <title> *b*", `<p>a  <em>b</em></p>`},
		"tags in a script": {"<script>if (a <b) f('<i>')</script>\nc", `<p>c</p>`},
		"stray end tags":   {"</div></section><dd><td>a<div>", `a<div></div>`},
	} {
		if got := rendered(c[0]); got != c[1] {
			t.Errorf("%s: Render(%q) =\n%s, want\n%s", name, c[0], got, c[1])
		}
	}
}

func TestRendersAsAGitHost(t *testing.T) {
	t.Parallel()
	const note = `<blockquote class="alert-note"><p class="alert-title">Note</p><p>a</p></blockquote>`
	for _, c := range []struct{ name, text, want string }{
		{"footnote", "a[^os]\n\n[^os]: Linux-only.", `<span id="r-fnref:1"></span><a href="#r-fn:1">1</a>`},
		{"text of a footnote", "a[^os]\n\n[^os]: Linux-only.", `<li><span id="r-fn:1"></span><p>Linux-only.`},
		{"second use of a footnote", "a[^1] b[^1]\n\n[^1]: c", `href="#r-fnref1:1"`},
		{"no footnote", "[^a-z]", `<p>[^a-z]</p>`},

		{"alert", "> [!NOTE]\n> a", note},
		{"alert in lower case, with a paragraph", "> [!note]\n>\n> a", note},
		{"alert with a line break", "> [!NOTE]  \n> a", note},
		{"older alert", "> **Note**\n> a", note},
		{"marker inside a quote", "> a\n>\n> [!NOTE]", `<blockquote><p>a</p><p>[!NOTE]</p>`},
		{"marker in code", "    <blockquote><p>[!NOTE]", `&lt;p&gt;[!NOTE]`},

		{"emoji", "|a|\n|-|\n|:white_check_mark: (:x:) :+1::+1:|", `<td>✅ (❌) 👍👍</td>`},
		{"emoji in HTML", "<table><tr><td>:x:</table>", `<td>❌</td>`},
		{"emoji in a heading", "## :rocket: Start", `<h3 id="r-rocket-start">🚀 Start</h3>`},
		{"no emoji", "`:x:` 10:100:2 std::x::y a/:id: :none:", `<code>:x:</code> 10:100:2 std::x::y a/:id: :none:`},

		{"links to the start", "[a](#) [b](#top)", `<a href="#r-">a</a> <a href="#r-top">b</a>`},
		{"the author's own top", "# Top", `id="r-"><span id="r-readme"></span></span><h2 id="r-top">`},
		{"picture in a heading", "# ![](logo.png) Use", `<span id="r--use"></span>`},

		{"picture for one scheme", "![a](logo.png#gh-dark-mode-only)", `alt="a" class="only-dark"`},
		{"label whose alt text is a URL", "![https://a.org/b.png](https://a.org/b.png)", `class="image">a.org<`},
		{"label of a missing file", "![](docs/missing.gif)", `class="image">missing.gif<`},
		{"label for one scheme", "![a](https://a.org/#gh-light-mode-only)", `class="image only-light"`},
		{"link for one scheme", "[a](https://a.org/#gh-light-mode-only)", `<a class="only-light"`},
		{"sources of a picture", `<picture><source srcset="//a.org/a.png"><source media="(x)" srcset="dark.png 2x, b.png"><img>`,
			`<picture><source srcset="/img/dark.png" media="(x)"/><a>`},
		{"floating picture", `<img src=logo.png align=right title=t>`, `class="align-right" title="t"`},
		{"label in place of a hash", "![](https://a.org/b/5f3c9e1d.png?c)", `class="image">a.org<`},
		{"label from a host", "![](https://a.org/123)", `>a.org<`},
		{"video", `<video><source src="https://a.org/demo.mp4"></video>`, `class="image">a.org<`},

		{"front matter", "---\nb: <i>\na: [c, {d: e}]\n---\n# T", `<table><tr><th>b</th><td>&lt;i&gt;</td></tr><tr><th>a</th>` +
			`<td><ul><li>c</li><li><table><tr><th>d</th><td>e</td></tr></table></li></ul></td></tr></table><h2`},
		{"alias in front matter", "---\na: &x [b]\nc: *x\n---", `<td>*x</td>`},
		{"heading between rules", "---\nTitle\n---", `<hr/><h3 id="r-title">`},
		{"invalid front matter", "---\na: [\n---", `a: [</h3>`},

		{"cells without a row", "<table><th>a<th>b</tr><td>c</table>", `<table><tr><th>a</th><th>b</th></tr><tr><td>c</td></tr></table>`},
		{"table in a cell", "<table><td><table><td>a</table><td>b</table>", `a</td></tr></table></td><td>b</td>`},
		{"table in a paragraph", "<p><table><td><p>a</p><td>b</table>", `<td><p>a</p></td><td>b</td>`},
		{"items without a list", "<li>a<li>b", `<div class="item">a</div><div class="item">b</div>`},
		{"figure", "<figure>a<figcaption>b</figcaption></figure>c", `<div>a<div>b</div></div>c`},
		{"Go code", "```go\n<a> :x:\n```", `<pre><code><b>&lt;a&gt; :x:</b></code></pre>`},
	} {
		if got := rendered(c.text); !strings.Contains(got, c.want) {
			t.Errorf("%s: Render(%q) =\n%s, want it to contain\n%s", c.name, c.text, got, c.want)
		}
	}
}

var safeValues = map[string]*regexp.Regexp{
	"href": regexp.MustCompile(`^(https?://|mailto:|/src/|#r-)`), "src": regexp.MustCompile(`^/img/`),
	"id": regexp.MustCompile(`^r-`), "srcset": regexp.MustCompile(`^/img/[^ ,]*$`),
	"class": regexp.MustCompile(`^((image|plain|start|task|item|footnotes|(align|alert|only)-\w+) ?)+$`),
}

// Whatever the text is, the result is well-formed, and has only harmless elements and attributes.
func FuzzRender(f *testing.F) {
	for _, text := range []string{
		"[a](javascript:alert(1)) [b](JaVa&#x53;cript:x) [c](data:text/html,x) [d](vbscript:x) <javascript:x> [e](file:///x)",
		"<a href=' java\tscript:x'>a</a><a href=\"\x01javascript:x\"><a href='/\\example.com'><a href='https:x'>",
		`<img src=x onerror=alert(1)><img src="https://example.com/t.png" srcset="//example.com/x"><img src=//example.com/logo.png>`,
		`<svg onload=alert(1)><script>1</script></svg><math><mi xlink:href="x"></math><iframe srcdoc="<b>">`,
		`<form action="/admin/tokens"><button formaction=x>a</button><input name=a autofocus onfocus=x></form>`,
		`<p style="position:fixed" id=q class="pill ok"><base href=//x><meta http-equiv=refresh content=0><link rel=stylesheet>`,
		`<a name='"><b>' title="<"><scr<script>ipt><!--><h1><h2>a</h1>` + "\x00\xff&#1;&#xffff;",
		"---\n<b>: [\"\\0<script>\"]\n---\n> [!TIP]\n> :x: a[^<i>] ![](%ff.png)\n\n[^<i>]: </li></div>\n```go\n</code>",
		`<picture><source srcset="dark.png, //example.com/x 2x" media='"><b>'><img src=logo.png></picture><source srcset=dark.png>`,
		strings.Repeat("<div><table><tr><td>", 200),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		out := string(Render(Decode([]byte(text)), options).HTML)
		for dec := xml.NewDecoder(strings.NewReader("<div>" + out + "</div>")); ; {
			token, err := dec.Token()
			if err == io.EOF {
				return
			} else if err != nil {
				t.Fatalf("%v in %s", err, out)
			}
			e, ok := token.(xml.StartElement)
			if ok && !allowedElements[e.Name.Local] && !wordSet("br hr img source span wbr")[e.Name.Local] {
				t.Errorf("there is a <%s> in %s", e.Name.Local, out)
			}
			for _, a := range e.Attr {
				safe := safeValues[a.Name.Local]
				if safe == nil && !wordSet("alt colspan dir height loading media open rel rowspan start title width")[a.Name.Local] ||
					safe != nil && !safe.MatchString(a.Value) {
					t.Errorf("there is %s=%q in %s", a.Name.Local, a.Value, out)
				}
			}
		}
	})
}

// A text that would cost much time or memory is shown without formatting.
func TestLimits(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"nested quotes":  strings.Repeat(">", 50_000) + "a",
		"nested lists":   strings.Repeat("- ", 50_000) + "a",
		"nested notes":   strings.Repeat("[^a]: ", 5000) + "a" + strings.Repeat("\n", 100_000),
		"uses of a note": "[^a]: b\n\n" + strings.Repeat("[^a]", 100_000),
		"labels":         strings.Repeat("<img src=//a.b>", 30_000) + strings.Repeat("<li>", 100_000),
		"definitions":    strings.Repeat("[a]: b\n", 20_000),
		"emphasis":       strings.Repeat("*a_ ", 50_000),
		"empty cells":    strings.Repeat("|a", 5000) + "\n" + strings.Repeat("|-", 5000) + strings.Repeat("\nb", 5000),
		"references":     "[a]: https://example.com/" + strings.Repeat("x", 50_000) + "\n\n" + strings.Repeat("[a]\n\n", 5000),
	} {
		if d := Render(text, options); !d.Plain || len(d.HTML) > 6*len(text) {
			t.Errorf("%s: plain: %v, %d bytes", name, d.Plain, len(d.HTML))
		}
	}
}

// Front matter can describe a huge value in a few bytes.
func TestFrontMatterStaysSmall(t *testing.T) {
	t.Parallel()
	aliases := "a0: &a0 [x, x]\n"
	for i := range 60 {
		aliases += fmt.Sprintf("a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}

	for name, yaml := range map[string]string{
		"aliases":   aliases,
		"own alias": "a: &a [*a]\n",
		"nesting":   "a: " + strings.Repeat("[", 8000) + strings.Repeat("]", 8000) + "\n",
		"length":    strings.Repeat("a: b\n", 20_000),
	} {
		if d := Render("---\n"+yaml+"---\n", options); len(d.HTML) > 20*len(yaml)+200 {
			t.Errorf("%s: %d bytes of YAML become %d bytes", name, len(yaml), len(d.HTML))
		}
	}
}

func TestDecode(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ data, want string }{
		"UTF-8 with a mark": {"\ufeff#é€\r\n", "#é€\n"},
		"Windows-1252":      {"#\xe9 a\r", "#\ufffd a\n"},
		"UTF-16LE":          {"\xff\xfe#\x00\xe9\x00\xac\x20\n\x00", "#é€\n"},
		"UTF-16BE, cut off": {"\xfe\xff\x00#\x00\xe9\x20\xac\x00\n\x00", "#é€\n\ufffd"},
	} {
		if got := Decode([]byte(c.data)); got != c.want {
			t.Errorf("%s: %q", name, got)
		}
	}
}
