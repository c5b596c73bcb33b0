//go:build browser

package browser

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// waitTarget waits until the element with this id is the target, and is not hidden by the bar.
func (b *browser) waitTarget(id string) {
	b.t.Helper()
	b.waitFor(id+" in view", fmt.Sprintf(`(() => {
		const e = document.querySelector(":target"), box = e.getBoundingClientRect();
		return e.id === %q && e.contains(document.elementFromPoint(box.left + 4, box.top + 4)) &&
			document.querySelector(".pagebar").getBoundingClientRect().top === 0;
	})()`, id))
}

// wantFocusBelowBar moves the focus to a link that is behind the bar, as Shift+Tab can. The page
// must scroll for that link, but not for the bar's own button.
func (b *browser) wantFocusBelowBar() {
	b.t.Helper()
	if fault := eval[string](b, `(() => {
		const link = document.querySelector("#T60 a");
		scrollBy(0, link.getBoundingClientRect().top - 10);
		const before = scrollY;
		document.getElementById("jump-open").focus();
		if (scrollY !== before) return "the page scrolls when the bar gets the focus";

		link.focus();
		const bar = document.querySelector(".pagebar").getBoundingClientRect();
		return link.getBoundingClientRect().top < bar.bottom ? "the bar covers the focus" : "";
	})()`); fault != "" {
		b.t.Error(fault)
	}
}

// A long page has jump-to, a bar that stays and an outline that follows. No URL ends in plain text.
func TestBrowserLongPage(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	archive := "example.com/long@v1.8.0\n-- README.md --\n" + strings.Repeat("Some words.\n\n", 200) + "# Late\n-- a.go --\npackage a\n"
	for i := range 100 {
		archive += fmt.Sprintf("type T%02d struct{ Field int }\nfunc (T%02[1]d) Do()\n", i)
	}
	mv, p := s.Add(archive), s.Start()
	s.WantStatus(p, harness.ArtifactPath(mv, artifact.Zip), http.StatusOK)

	b := newBrowser(t)
	for i, scheme := range []string{"light", "dark"} {
		b.screen([]int64{1280, 360}[i], 800, scheme)
		b.open(p.URL + "/example.com/LONG@v1.8?tab=doc#readme-late")
		b.waitTarget("readme-late")
		b.fits(scheme)
		b.legible(scheme)

		act(b, chromedp.KeyEvent("f\bt40.field\r")) // chromedp types the "f" although the page has taken the key
		b.waitTarget("T40.Field")
		act(b, chromedp.KeyEvent("f\bt70.do\r"))
		b.waitTarget("T70.Do")
		b.waitFor("outline at the method", `document.querySelector(".outline [open] [aria-current]").hash === "#T70.Do"`)
		b.wantFocusBelowBar()
	}

	b.may("404 (Not Found)")
	for _, path := range []string{"/nothing", "/example.com/none/@v/list", "/net/none", "/example.com/long@none"} {
		b.open(p.URL + path)
		b.waitText("Search for")
	}

	call(b, emulation.SetScriptExecutionDisabled, emulation.SetScriptExecutionDisabledParams{Value: true})
	b.screen(360, 800, "light")
	b.open(p.URL + "/example.com/long")
	b.press("Outline")
	if !eval[bool](b, `document.getElementById("outline").checkVisibility() && !document.getElementById("jump-open").checkVisibility()`) {
		t.Error("without JavaScript, the outline does not open, or there is a button for jump-to")
	}
}
