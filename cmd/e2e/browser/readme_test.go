//go:build browser

package browser

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// richReadme is a module in the directory "sub" of its repository.
var richReadme = `example.com/repo/sub@v1.0.0
-- README.md --
---
title: Charts
tags: [svg, png]
---
# :rocket: Charts

<img src="assets/chart.svg" alt="chart" align="right"> ![](https://example.com/build.svg)
![day](assets/light.svg#gh-light-mode-only) ![night](assets/dark.svg#gh-dark-mode-only)
<picture><source media="(prefers-color-scheme: dark)" srcset="/sub/assets/dark.svg"><img src="assets/light.svg" alt="logo"></picture>
![own](https://example.com/repo/sub/raw/branch/main/assets/chart.svg)

| System | Works |
|---|---|
| Linux[^os] | :white_check_mark: |
| Plan 9 | :x: |

> [!NOTE]
> One.

> [!TIP]
> Two.

> [!IMPORTANT]
> Three.

> [!WARNING]
> Four.

> [!CAUTION]
> Five.

<details><summary><h3>More</h3></summary>Hidden.</details>

<table><td>left</td><td>right</td></table>

<table><td><img src="assets/scalable.svg" alt="scalable"></td><td>A picture in a table</td></table>

- [x] Done

` + "```go\nfunc main() { println(\"hi\", 1) } // greets\n```\n\n" + strings.Repeat("Some words.\n\n", 30) + `
[hash](#) [top](#top) [readme](#readme) [title](#rocket-charts) [source](/sub/p.go)

[^os]: Linux-only.
-- p.go --
package sub
-- assets/chart.svg --
<svg xmlns="http://www.w3.org/2000/svg" width="120" height="60"><style>rect { fill: #00f }</style><rect width="120" height="60"/></svg>
-- assets/scalable.svg --
<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 200 100"><rect width="200" height="100" fill="#888"/></svg>
-- assets/light.svg --
<svg xmlns="http://www.w3.org/2000/svg" width="40" height="40"><circle cx="20" cy="20" r="20" fill="#222"/></svg>
-- assets/dark.svg --
<svg xmlns="http://www.w3.org/2000/svg" width="40" height="40"><circle cx="20" cy="20" r="20" fill="#eee"/></svg>
`

// findJS defines all(selector), and find(selector, text) for the README's element with a text.
const findJS = `const all = (selector) => [...document.querySelectorAll(".prose " + selector)];
	const find = (selector, text) => all(selector).find((e) => e.textContent.trim() === text);
	const box = (e) => e.getBoundingClientRect();`

// inReadme returns the value of an expression, which may use [findJS], as a string.
func (b *browser) inReadme(expression string) string {
	b.t.Helper()
	return eval[string](b, fmt.Sprintf("(() => { %s return String(%s) })()", findJS, expression))
}

// follow clicks the README's link with this text.
func (b *browser) follow(text string) {
	b.t.Helper()
	b.inReadme(fmt.Sprintf(`find("a", %q).click()`, text))
}

// waitPictures waits until the visible pictures of the page have loaded.
func (b *browser) waitPictures() {
	b.t.Helper()
	b.waitFor("the pictures", `[...document.images].filter((i) => i.checkVisibility()).every((i) => i.naturalWidth > 0)`)
}

func TestBrowserReadmeReadsAsAtAGitHost(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	mv, p := s.Add(richReadme), s.Start()
	s.WantStatus(p, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)
	b := newBrowser(t)

	for scheme, picture := range map[string]string{"light": "day", "dark": "night"} {
		b.screen(1280, 800, scheme)
		b.open(p.URL + "/modules/" + mv.String())
		b.waitPictures()
		b.legible(scheme)

		for _, c := range []struct{ name, expression, want string }{
			{"front matter", `all("table")[0].rows[0].innerText`, "title\tCharts"},
			{"headings", `all("h2, .prose h3").map((h) => h.innerText)`, "🚀 Charts"},
			{"emoji", `all("table")[1].tBodies[0].innerText.match(/[✅❌:]/g)`, "✅,❌"},
			{"pictures", `all("img").filter((i) => i.checkVisibility()).map((i) => i.alt)`, "chart," + picture + ",logo,own,scalable"},
			{"source of a picture", `all("picture img")[0].currentSrc.split("/").pop()`, scheme + ".svg"},
			{"floating picture", `box(all("img")[0]).left > box(all(".image")[0]).right`, "true"},
			{"style of an SVG", `((c) => (c.drawImage(all("img")[0], 0, 0), c.getImageData(9, 9, 1, 1).data))(
				document.createElement("canvas").getContext("2d"))`, "0,0,255,255"},
			{"label", `all(".image").map((e) => e.innerText)`, "example.com"},
			{"SVG with only a viewBox", `box(all("td img")[0]).width > 50`, "true"},
			{"titles of alerts", `all("blockquote > :first-child").map((e) => e.innerText)`, "Note,Tip,Important,Warning,Caution"},
			{"colours of alerts", `new Set(all("blockquote").map((e) => getComputedStyle(e).borderLeftColor)).size`, "5"},
			{"heading beside its triangle", `box(all("summary")[0]).height < 2 * box(find("h4", "More")).height &&
				box(find("h4", "More")).left > box(all("summary")[0]).left`, "true"},
			{"cells without a row", `all("table")[2].innerText`, "left\tright"},
			{"task", `getComputedStyle(all("li:has(.task)")[0]).listStyleType`, "none"},
			{"colours of code", `new Set(all("pre span").map((e) => getComputedStyle(e).color)).size`, "4"},
		} {
			if got := b.inReadme(c.expression); got != c.want {
				t.Errorf("%s, %s: got %q, want %q", scheme, c.name, got, c.want)
			}
		}
	}
	b.wantAccessible("readme")

	const target = `document.querySelector(":target")`
	b.follow("1")
	b.waitFor("the footnote", target+`.closest("li").innerText.includes("Linux-only.")`)
	b.follow("↩︎")
	b.waitFor("the footnote's reference", target+`.closest("td").innerText === "Linux1"`)

	for _, page := range []string{"/modules/" + mv.String(), "/pkg/" + mv.String(), "/src/" + mv.String() + "/"} {
		b.open(p.URL + page)
		for _, link := range []string{"hash", "top", "readme", "title"} {
			b.inReadme(`all(".footnotes")[0].scrollIntoView()`)
			b.follow(link)
			b.waitFor(fmt.Sprintf("the start of %s after the link %q", page, link),
				target+` && ((y) => y >= 0 && y < innerHeight)(document.querySelector(".prose h2").getBoundingClientRect().top)`)
		}
	}

	b.follow("source")
	b.waitFor("the linked file", `location.pathname.endsWith("@v1.0.0/p.go") && document.getElementById("L1")`)
}

// hostileSVG tries to run, and to reach the server at OUT.
const hostileSVG = `example.com/vector@v1.0.0
-- README.md --
![a](a.svg)
-- a.svg --
<?xml-stylesheet href="OUT/a.css"?>
<svg xmlns="http://www.w3.org/2000/svg" width="50" height="50" onload="window.ran=1">
<script>window.ran=1; fetch("OUT/b")</script><script href="OUT/c.js"/>
<style>@import "OUT/d.css"; @font-face { font-family: f; src: url(OUT/e) } text { font-family: f }</style>
<image href="OUT/f.png" width="9" height="9"/><use href="OUT/g.svg#a"/><text y="20">a</text>
<foreignObject width="50" height="50"><div xmlns="http://www.w3.org/1999/xhtml">
<meta http-equiv="refresh" content="0;url=OUT/h"/><link rel="preconnect" href="OUT"/>
<iframe src="OUT/i"/><img src="OUT/j" onerror="window.ran=1"/>
</div></foreignObject>
</svg>
`

func TestBrowserSVGRunsAndLoadsNothing(t *testing.T) {
	t.Parallel()
	var connections, requests atomic.Int64
	outside := httptest.NewUnstartedServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { requests.Add(1) }))
	outside.Config.ConnState = func(net.Conn, http.ConnState) { connections.Add(1) }
	outside.Start()
	t.Cleanup(outside.Close)

	s := harness.NewCompany(t, 0)
	mv, p := s.Add(strings.ReplaceAll(hostileSVG, "OUT", outside.URL)), s.Start()
	s.WantStatus(p, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)
	svg := "/modules/" + mv.String() + "/a.svg"

	b := newBrowser(t)
	wantHarmless := func(page, contentType string) {
		t.Helper()
		b.open(page)
		if got := eval[string](b, "document.contentType"); got != contentType {
			t.Errorf("%s opens as %s, want %s", page, got, contentType)
		}
		if eval[bool](b, "Boolean(window.ran)") || requests.Load() > 0 {
			t.Errorf("%s has run a script, or made %d requests to another host", page, requests.Load())
		}
	}

	for _, page := range []string{"/modules/" + mv.String(), svg} {
		wantHarmless(p.URL+page, "text/html")
		b.waitFor("the SVG as a picture", `document.querySelector("main img").naturalWidth === 50`)
	}
	b.wantAccessible("picture")
	if connections.Load() > 0 {
		t.Error("the SVG has opened a connection to another host")
	}

	// Behind a proxy that drops Accept, the browser gets the SVG as a document.
	mirror, err := url.Parse(p.URL)
	if err != nil {
		t.Fatal(err)
	}
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(mirror)
		r.Out.Header.Del("Accept")
	}})
	t.Cleanup(proxy.Close)

	for _, complaint := range []string{"sandbox", "Content Security Policy", "Unsafe attempt to load", "favicon.ico"} {
		b.may(complaint)
	}
	wantHarmless(proxy.URL+svg, "image/svg+xml")
}
