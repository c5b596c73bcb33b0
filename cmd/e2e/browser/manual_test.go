//go:build browser

package browser

import (
	"fmt"
	"testing"
)

// The search box of the manual finds a section, and an old URL leads to today's section.
func TestBrowserManual(t *testing.T) {
	t.Parallel()
	_, url := newStage(t)
	b := newBrowser(t)
	arrives := func(link string) {
		t.Helper()
		b.waitFor(link, fmt.Sprintf(`location.href === %q && document.readyState === "complete"`, url+"/manual/"+link))
	}

	b.open(url + "/manual/reference")
	eval[bool](b, `q.value = "--max-size", q.form.requestSubmit(), true`)
	arrives("search?q=--max-size")
	for scheme, width := range map[string]int64{"light": 1280, "dark": 360} {
		b.screen(width, 900, scheme)
		b.fits("the results")
		b.legible("the results")
		b.shot("manual-search-" + scheme)
	}

	b.screen(1280, 900, "light")
	eval[bool](b, `document.querySelector('.matches a[href$="#disk"]').click(), true`)
	arrives("reference#disk")
	b.shot("manual-reference")

	for query, first := range map[string]string{"diff": "developers#compare-versions", "dependents": "developers#find-dependents"} {
		b.open(url + "/manual/search?q=" + query)
		eval[bool](b, `document.querySelector(".matches h2 a").click(), true`)
		arrives(first)
	}
}
