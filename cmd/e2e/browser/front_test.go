//go:build browser

package browser

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

const commentedPackage = `@v5.0.0
-- core/a.go --
// Package core describes workloads.
package core

type Spec struct {
	// Volumes lists the volumes that the containers of this workload can mount, in any order.
	Volumes []string ` + "`json:\"volumes,omitempty\" patchStrategy:\"merge,retainKeys\" patchMergeKey:\"name\"`\n}\n"

// After real downloads, the pages show them. On a phone, no text needs sideways scrolling.
func TestBrowserPagesAfterDownloads(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start(s.PrivateFlag())
	for i, name := range []string{"api", "cloud/sdk/service/elasticloadbalancing", "popular"} {
		mv := s.Add("example.com/" + name + "/v5" + commentedPackage)
		for range i + 1 {
			s.WantStatus(p, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)
		}
	}
	s.WaitFor("download counts", func() bool {
		_, page := s.GetHTML(p, "/")
		return strings.Contains(page, "6 downloads")
	}, p.Output)

	b := newBrowser(t)
	b.may("404 (Not Found)")
	for scheme, width := range map[string]int64{"light": 1280, "dark": 360} {
		b.screen(width, 900, scheme)
		for name, view := range map[string]struct{ path, selector, text string }{
			"front":   {"/", `[aria-labelledby="used"] li`, "3 downloads"},
			"all":     {"/search?sort=downloads", ".inventory td", "example.com/popular/v5"},
			"fields":  {"/pkg/example.com/api/v5/core", ".decl", "in any order"},
			"missing": {"/pkg/example.com/api/core", "#main", "See example.com/api/v5/core"},
		} {
			b.open(p.URL + view.path)
			b.says(view.selector, view.text)
			b.fits(name)
			b.legible(name)
			b.wantNoScrolling(".decl, .setup pre")
			b.shot(name + "-" + scheme)
		}
	}

	b.screen(1280, 900, "light")
	b.open(p.URL)
	b.wantOneRow(".setup .line")

	b.screen(360, 900, "light")
	b.open(p.URL + "/dependents/example.com/api/v5")
	b.wantOneRow(".module .tabs")
	b.wantNoScrolling(".module .tabs")

	b.open(p.URL + "/manual/reference#disk")
	b.wantNoScrolling("table")
}

// wantOneRow fails the test if the text of the first selected element takes several rows.
func (b *browser) wantOneRow(selector string) {
	b.t.Helper()
	rows := eval[int](b, fmt.Sprintf(`(() => {
		const range = new Range();
		range.selectNodeContents(document.querySelector(%q));
		const boxes = [...range.getClientRects()].filter((r) => r.width > 0);
		return boxes.some((r) => r.top >= boxes[0].bottom - 2) ? 2 : 1;
	})()`, selector))
	if rows > 1 {
		b.t.Errorf("%s takes several rows: %q", selector, b.text(selector))
	}
}

// wantNoScrolling fails the test if the content of a selected element is wider than the element.
func (b *browser) wantNoScrolling(selector string) {
	b.t.Helper()
	for _, text := range eval[[]string](b, fmt.Sprintf(`[...document.querySelectorAll(%q)]
		.filter(e => e.scrollWidth > e.clientWidth + 1).map(e => e.innerText.slice(0, 60))`, selector)) {
		b.t.Errorf("%q needs sideways scrolling", text)
	}
}
