//go:build browser

package browser

import (
	"fmt"
	"net/http"
	"path"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/browser/axe"
	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// documentedPackage has each kind of link in documentation, and code blocks that scroll.
var documentedPackage = `
-- go.mod --
module example.com/shop

require example.com/hello v1.0.0
-- README.md --
# Shop
## Usage
-- LICENSE --
Anyone may use, copy and change this example, provided that each copy keeps this notice, which is wider than a phone.
-- cart.go --
// Package shop fills a [Cart].
//
//	` + strings.Repeat("a long line, ", 20) + `
package shop

import (
	"io"
	"time"
)

// Limit is the size of a [Cart].
const Limit = 10

// Cart holds items.
type Cart struct {
	Log   io.Writer // see [New]
	Since time.Time
}

func New() *Cart

// Deprecated: Use [New].
func (c *Cart) Add(r io.Reader) error
-- cart_windows.go --
package shop

func Print()
-- example_test.go --
package shop

func ExampleNew() { New() }
-- tax/tax.go --
// Package tax adds taxes.
package tax
`

// wantAccessible runs axe on the open page. That is slow, so call it once for each kind of page.
func (b *browser) wantAccessible(name string) {
	b.t.Helper()
	axe.Check(b.ctx, b.t, name)
}

// submit fills in a field, and sends its form.
func (b *browser) submit(field, value string) {
	b.t.Helper()
	eval[bool](b, fmt.Sprintf(`((e) => (e.value = %q, e.form.requestSubmit(), true))(
		document.querySelector("main [name=%s]"))`, value, field))
}

// startShop starts a mirror that has served two versions of example.com/shop.
func startShop(t *testing.T) (*harness.Company, *harness.Process) {
	s := harness.NewCompany(t, 0)
	s.AddTestModules()
	p := s.Start()
	const added = "func Rate() int\nfunc Round() int\n"
	for _, archive := range []string{"v1.0.0" + documentedPackage, "v1.1.0" + documentedPackage + added} {
		mv := s.Add("example.com/shop@" + archive)
		for kind := artifact.Info; kind <= artifact.Zip; kind++ {
			s.WantStatus(p, harness.ArtifactPath(mv, kind), http.StatusOK)
		}
	}
	return s, p
}

// TestBrowserLooks checks the pages that need example data, and "make signin" those of an account.
func TestBrowserModulePagesAreAccessible(t *testing.T) {
	t.Parallel()
	_, p := startShop(t)
	b := newBrowser(t)

	b.open(p.URL + "/pkg/example.com/shop")
	eval[int](b, `[...document.querySelectorAll("details")].map((d) => d.open = true).length`)
	b.wantAccessible("package")
	act(b, chromedp.Click("#jump-open"))
	b.wantAccessible("jump")

	b.open(p.URL + "/modules/example.com/shop")
	act(b, chromedp.Click("#lic-0 summary"))
	b.wantAccessible("overview")

	for name, page := range map[string]string{
		"search":     "/search?q=shop",
		"inventory":  "/search?sort=downloads",
		"directory":  "/src/example.com/shop@v1.1.0",
		"source":     "/src/example.com/shop@v1.1.0/cart.go",
		"formatted":  "/src/example.com/shop@v1.1.0/README.md?view=formatted",
		"changes":    "/diff/example.com/shop?from=v1.0.0&to=latest",
		"dependents": "/dependents/example.com/hello",
	} {
		b.open(p.URL + page)
		b.wantAccessible(name)
	}

	b.may(p.URL + "/modules/example.com/none")
	b.open(p.URL + "/modules/example.com/none")
	b.wantAccessible("missing-module")
}

// ledgerModule returns a version that requires the given version of example.com/hello. Its README is
// folded, and the hidden part, which has links, would reach down to the index of the documentation.
func ledgerModule(version, hello string) string {
	text := fmt.Sprintf("example.com/ledger@%s\n-- go.mod --\nmodule example.com/ledger\n\nrequire example.com/hello %s\n"+
		"-- README.md --\n# Ledger\n", version, hello)
	for i := range 40 {
		text += fmt.Sprintf("\nChapter %d of [the guide](https://example.com/guide/%[1]d) explains accounts.\n", i)
	}

	text += "-- ledger.go --\n// Package ledger keeps accounts.\npackage ledger\n"
	for i := range 20 {
		text += fmt.Sprintf("func OpenAccount%d(owner string) error\n", i)
	}
	return text
}

// Real modules have long READMEs, and change their requirements between versions. Both put links
// close to each other.
func TestBrowserCrowdedPagesAreAccessible(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	s.AddTestModules()
	p := s.Start()
	for _, archive := range []string{ledgerModule("v1.0.0", "v0.9.0"), ledgerModule("v1.1.0", "v1.0.0")} {
		mv := s.Add(archive)
		for kind := artifact.Info; kind <= artifact.Zip; kind++ {
			s.WantStatus(p, harness.ArtifactPath(mv, kind), http.StatusOK)
		}
	}
	b := newBrowser(t)

	b.open(p.URL + "/pkg/example.com/ledger")
	b.waitText("Show the whole README")
	b.wantAccessible("folded-readme")

	b.open(p.URL + "/dependents/example.com/hello")
	b.waitText("Other versions")
	b.wantAccessible("earlier-versions")
}

func TestBrowserPagesOfARetractedVersionAreAccessible(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	p := s.Start()
	const tool = "-- main.go --\n// Tool converts files.\npackage main\n"
	s.Add("example.com/tool@v1.0.0\n" + tool)
	for _, archive := range []string{
		"example.com/tool@v1.2.0\n-- go.mod --\n// Deprecated: use example.com/convert.\nmodule example.com/tool\n" +
			"retract v1.2.0 // It truncates large files.\n" + tool,
		"example.com/app@v1.0.0\n-- go.mod --\nmodule example.com/app\nrequire example.com/tool v1.2.0\n",
	} {
		mv := s.Add(archive)
		for kind := artifact.Info; kind <= artifact.Zip; kind++ {
			s.WantStatus(p, harness.ArtifactPath(mv, kind), http.StatusOK)
		}
	}
	s.WantStatus(p, "/example.com/tool/@v/list", http.StatusOK)

	b := newBrowser(t)
	b.may("404 (Not Found)")
	for name, page := range map[string]struct{ path, text string }{
		"retracted-docs":       {"/pkg/example.com/tool@v1.2.0", "It truncates large files."},
		"retracted-dependents": {"/dependents/example.com/tool", "example.com/app"},
		"retracted-list":       {"/search", "v1.2.0: retracted"},
		"nothing-newer":        {"/diff/example.com/app?from=v1.0.0&to=latest", "its source may have a newer one"},
	} {
		b.open(p.URL + page.path)
		b.waitText(page.text)
		b.wantAccessible(name)
	}
}

func TestBrowserAdminPagesAreAccessible(t *testing.T) {
	t.Parallel()
	s, p := startShop(t)
	policy := s.Write("policy.yaml", "rules: [{deny: example.com/shop, versions: v1.1.0}]")
	s.MustRun("policy", "apply", policy, "--data-dir", s.Data)
	s.MustRun("remove", "example.com/hello@v1.0.0", "--reason", "a password", "--data-dir", s.Data)

	b := newBrowser(t)
	b.open(p.URL + "/admin/")
	b.submit("token", strings.TrimSpace(s.MustRun("token", "add", "ops", "--admin", "--data-dir", s.Data)))
	b.waitText("Needs attention")
	tabs := eval[[]string](b, `[...document.querySelectorAll(".tabs a")].map((a) => a.href)`)

	b.open(p.URL + "/refused/example.com/shop@v1.1.0")
	b.wantAccessible("refused")
	b.screen(640, 360, "light") // a laptop at 200% zoom
	b.submit("reason", "a fix")
	b.waitText("Requested by")
	b.waitFor("the new request in view", `(() => {
		const { top, bottom } = document.querySelector(".card .pill").getBoundingClientRect();
		return top >= 0 && bottom <= innerHeight;
	})()`)
	b.wantAccessible("requested")

	for _, tab := range tabs {
		b.open(tab)
		b.wantAccessible("admin-" + path.Base(tab))
	}

	b.open(p.URL + "/admin/policy")
	b.submit("text", "rules: [{deny: example.com/shop}]")
	b.waitText("Apply on all nodes")
	b.wantAccessible("admin-dry-run")

	b.open(p.URL + "/admin/tokens")
	act(b, chromedp.Click(`[aria-label="Rotate ops"]`))
	b.waitText("Overlap")
	b.wantAccessible("admin-confirm")
}
