//go:build browser

package browser

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// press moves the focus with the Tab key to the element with this text, and presses Enter there.
func (b *browser) press(text string) {
	b.t.Helper()
	for range 80 {
		act(b, chromedp.KeyEvent("\t"))
		if eval[string](b, "document.activeElement.textContent.trim()") == text {
			act(b, chromedp.KeyEvent("\r"))
			return
		}
	}
	b.t.Fatalf("the keyboard does not reach %q on\n%s", text, b.text("body"))
}

// waitText waits until a page with this text has loaded.
func (b *browser) waitText(text string) {
	b.t.Helper()
	b.waitFor(text, fmt.Sprintf(`document.readyState === "complete" && document.body.innerText.includes(%q)`, text))
}

// A visitor sees no private module before signing in, and afterwards only those of the visitor's
// team. The keyboard alone leads from the front page to a fetch, the documentation and the source.
func TestBrowserRights(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	ours, theirs := s.AddPrivate("team/billing"), s.AddPrivate("hr/payroll")
	s.Vault.Add(ours.Path + "@v1.1.0\n-- go.mod --\nmodule " + ours.Path + "\n-- a.go --\n// Package a sends invoices.\npackage a\n")
	p := s.Start(s.PrivateFlag())
	all := harness.CompanyLogin(p, s.AddReadToken("all", "*"))
	s.WantStatus(all, harness.ArtifactPath(ours, artifact.Zip), http.StatusOK)
	s.WantStatus(all, harness.ArtifactPath(theirs, artifact.Zip), http.StatusOK)

	b := newBrowser(t)
	hides := func(words ...string) {
		t.Helper()
		for _, path := range []string{"/", "/health", "/search?q=" + harness.CompanyHost} {
			b.open(p.URL + path)
			for _, word := range words {
				if strings.Contains(eval[string](b, "document.documentElement.outerHTML"), word) {
					t.Errorf("%s names %s", path, word)
				}
			}
		}
	}
	hides("billing", "payroll")
	b.open(p.URL + "/" + ours.Path)
	act(b, chromedp.SendKeys(`[name="token"]`, s.AddReadToken("dev", harness.CompanyHost+"/team")+"\r"))
	b.waitFor("return to the package", fmt.Sprintf("location.pathname === %q", "/pkg/"+ours.Path))
	hides("payroll")
	b.may("403 (Forbidden)")
	b.open(p.URL + "/modules/" + theirs.Path)
	b.waitText("no permission")

	b.open(p.URL)
	b.press(ours.Path)
	b.waitText("go get " + ours.Path + "@latest")
	b.press("Versions")
	b.waitText("Version, branch or commit")
	b.press("Fetch")
	b.waitText("go get " + ours.Path + "@v1.1.0")
	b.press("Docs")
	b.waitFor("documentation", `location.pathname.startsWith("/pkg/")`)
	b.waitText("Package a sends invoices.")
	b.press("Source")
	b.waitFor("source", `location.pathname.startsWith("/src/")`)
}

// hostileModule returns a version whose texts and file names try to run, or to load from outside.
func hostileModule(version, outside string) string {
	attack := `</pre></code></title><script>window.ran=1</script><img src="OUT/a" onerror="window.ran=1">`
	return strings.NewReplacer("ATTACK", strings.ReplaceAll(attack, "OUT", outside), "OUT", outside, "VERSION", version).Replace(
		harness.CompanyHost + `/open/evil@VERSION
-- go.mod --
// Deprecated: ATTACK
module ` + harness.CompanyHost + `/open/evil

require example.com/hello v1.0.0 // ATTACK

retract v0.9.0 // ATTACK
-- README.md --
# ATTACK

ATTACK <svg onload="window.ran=1"></svg><iframe src="OUT/b"></iframe><link rel="stylesheet" href="OUT/c">
<meta http-equiv="refresh" content="0;url=OUT/d"><form action="/signout" method="post"><button>x</button></form>
<video poster="OUT/e"></video><p style="background:url(OUT/f)" id="main">x</p></div></section></main>

[a](javascript:window.ran=1) <a href=" JAVASCRIPT:window.ran=1">b</a> [c](data:text/html,x) ![d](OUT/g) ![e](a.svg) [f](a.html)
[g](guide.md#"onload="window.ran=1)
-- guide.md --
# ATTACK &lt;img src=x onerror=window.ran=1&gt;

ATTACK <p id="outline">x</p><span id='"onload="window.ran=1'></span></div></main> [a](javascript:window.ran=1)
-- LICENSE --
ATTACK
-- a.svg --
<svg xmlns="http://www.w3.org/2000/svg" onload="window.ran=1"><image href="OUT/h"/></svg>
-- a.html --
ATTACK
-- {{.}} &ltb&gt onload=ran=1 #%20.txt --
VERSION
-- a.go --
// Package evil ATTACK at VERSION.
//
// See [this] and javascript:window.ran=1.
//
// [this]: javascript://x/%0Awindow.ran=1
package evil

type T struct {
	F int // OUT/i"onload="window.ran=1 [T] javascript://x/y ATTACK
}

// Evil is VERSION ATTACK
//
// Deprecated: ATTACK
const Evil = ` + "`ATTACK VERSION`\n")
}

// No page that a hostile module reaches runs its text, links to a script, or loads from elsewhere.
func TestBrowserHostileModule(t *testing.T) {
	t.Parallel()
	var loads atomic.Int64
	outside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { loads.Add(1) }))
	t.Cleanup(outside.Close)
	s := harness.NewCompany(t, 0)
	p := s.Start(s.PrivateFlag())
	const path, at = harness.CompanyHost + "/open/evil", harness.CompanyHost + "/open/evil@v1.0.0"
	for _, version := range []string{"v0.9.0", "v1.0.0"} {
		s.WantStatus(p, harness.ArtifactPath(s.Vault.Add(hostileModule(version, outside.URL)), artifact.Zip),
			http.StatusOK)
	}
	b := newBrowser(t)
	b.screen(390, 800, "light")
	b.may("sandbox")
	b.may("favicon.ico") // a browser asks for it beside a text file
	todo, seen := []string{"/", "/search?q=evil", "/dependents/example.com/hello", "/raw/" + at + "/a.svg", "/raw/" + at + "/a.html"}, map[string]bool{}
	for ; len(todo) > 0 && len(seen) < 60; todo = todo[1:] {
		page := todo[0]
		if seen[page] {
			continue
		}
		seen[page] = true
		b.open(p.URL + page)
		eval[bool](b, `(document.getElementById("jump-open")?.click(), true)`)
		if found := eval[[]string](b, intrudersJS); len(found) > 0 {
			t.Errorf("%s has %q", page, found)
		}
		b.fits(page)
		for _, link := range eval[[]string](b, `[...document.links].filter((a) => a.origin === location.origin).map((a) => a.pathname + a.search)`) {
			if crawled.MatchString(link) {
				todo = append(todo, link)
			}
		}
	}
	for _, page := range []string{"/modules/" + at, "/pkg/" + at, "/src/" + at + "/a.go",
		"/src/" + at + "/guide.md?view=formatted", "/diff/" + path + "?to=v1.0.0"} {
		if !seen[page] {
			t.Errorf("no link leads to %s: %v", page, seen)
		}
	}
	if n := loads.Load(); n > 0 {
		t.Errorf("the pages loaded %d files from another host", n)
	}
}

// crawled matches the pages of the hostile module, but only one of each for its old version.
var crawled = regexp.MustCompile(`^/(modules|pkg|src|diff|dependents)/[^?@]*/evil($|\?to=v1|@v1)|^/modules/.*/evil@v0.9.0$`)

// intrudersJS returns what a module has managed to put into a page.
const intrudersJS = `[
	...(window.ran ? ["a script ran"] : []),
	...(document.querySelectorAll("#main").length > 1 ? ["a second #main"] : []),
	...[...document.querySelectorAll("main :is(script, style, link, meta, iframe, video, object, img:not([src$='/a.svg'][src^='/modules/']), [style]), .prose :is(form, svg), [onload], [onerror]")].map((e) => e.outerHTML),
	...[...document.links].filter((a) => !["http:", "https:", "mailto:"].includes(a.protocol)).map((a) => a.href),
]`
