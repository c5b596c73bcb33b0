package markdown

import (
	"encoding/xml"
	"io"
	"net/url"
	"regexp"
	"strings"
	"testing"
)

var options = Options{IDPrefix: "r-", Demote: true,
	Link: func(u *url.URL) string { return "/src/" + url.PathEscape(u.Path) },
	Image: func(u *url.URL) string {
		if u.Path == "logo.png" {
			return "/img/logo.png"
		}
		return ""
	}}

func TestRender(t *testing.T) {
	t.Parallel()
	const rel = ` rel="nofollow noreferrer"`
	for name, c := range map[string][2]string{
		"headings":         {"# A *b*!\n## A b\n[x](#a-b)", `<h2 id="r-a-b">A <em>b</em>!</h2><h3 id="r-a-b-1">A b</h3><p><a href="#r-a-b">x</a></p>`},
		"table":            {"|a|\n|-:|\n|b|", `<table><thead><tr><th class="align-right">a</th></tr></thead><tbody><tr><td class="align-right">b</td></tr></tbody></table>`},
		"code":             {"```go\n<b>&\n```", `<pre><code>&lt;b&gt;&amp;</code></pre>`},
		"relative link":    {"[a](doc.md)", `<p><a href="/src/doc.md">a</a></p>`},
		"no scheme":        {"[a](//example.com/x)", `<p><a href="https://example.com/x"` + rel + `>a</a></p>`},
		"badge":            {"[![CI](https://example.com/b.svg)](https://example.com)", `<p><a href="https://example.com"` + rel + `><span class="image">CI</span></a></p>`},
		"image of the zip": {`<img src=logo.png width="80px" alt='a>b'>`, `<img loading="lazy" src="/img/logo.png" alt="a&gt;b" width="80"/>`},
		"centred title":    {`<H1 ALIGN="center" class="bad" id="main">T<br>x</H1>`, `<h2 id="r-tx" class="align-center"><span id="r-main"></span>T<br/>x</h2>`},
		"details":          {"<details><summary>S</summary>\n\n*a*\n\n</details>", `<details><summary>S</summary><p><em>a</em></p></details>`},
		"alert":            {"> [!NOTE]\n> a", `<blockquote><p><strong>NOTE</strong><br/>a</p></blockquote>`},
		"tasks":            {"- [x] a\n- [ ] b", `<ul><li>☑ a</li><li>☐ b</li></ul>`},
		"comment":          {"<!-- <b> -->\na", `<p>a</p>`},
		"script":           {"<script>alert(1)</script>\na", `<p>a</p>`},
		"tag as a word":    {"a <title> b", `<p>a  b</p>`},
		"tags after it":    {"a <title> *b*", `<p>a  <em>b</em></p>`},
		"tags in a script": {"<script>if (a <b) f('<i>')</script>\nc", `<p>c</p>`},
		"stray end tags":   {"</div></section><li><td>a<div>", `a<div></div>`},
	} {
		if got := strings.ReplaceAll(string(Render(c[0], options).HTML), "\n", ""); got != c[1] {
			t.Errorf("%s: Render(%q) =\n%s, want\n%s", name, c[0], got, c[1])
		}
	}
}

var safeValues = map[string]*regexp.Regexp{
	"href": regexp.MustCompile(`^(https?://|mailto:|/src/|#r-)`), "src": regexp.MustCompile(`^/img/`),
	"id": regexp.MustCompile(`^r-`), "class": regexp.MustCompile(`^(image|plain|align-\w+)$`),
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
			if ok && !allowedElements[e.Name.Local] && !wordSet("br hr img span")[e.Name.Local] {
				t.Errorf("there is a <%s> in %s", e.Name.Local, out)
			}
			for _, a := range e.Attr {
				safe := safeValues[a.Name.Local]
				if safe == nil && !wordSet("alt colspan height loading open rel rowspan start width")[a.Name.Local] ||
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
		"nested quotes": strings.Repeat(">", 50_000) + "a",
		"nested lists":  strings.Repeat("- ", 50_000) + "a",
		"definitions":   strings.Repeat("[a]: b\n", 20_000),
		"emphasis":      strings.Repeat("*a_ ", 50_000),
		"empty cells":   strings.Repeat("|a", 5000) + "\n" + strings.Repeat("|-", 5000) + strings.Repeat("\nb", 5000),
		"references":    "[a]: https://example.com/" + strings.Repeat("x", 50_000) + "\n\n" + strings.Repeat("[a]\n\n", 5000),
	} {
		if d := Render(text, options); !d.Plain || len(d.HTML) > 6*len(text) {
			t.Errorf("%s: plain: %v, %d bytes", name, d.Plain, len(d.HTML))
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
