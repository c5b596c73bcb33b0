//go:build browser

package browser

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/mirror/artifact"
)

// hostileUpdate has files that reach each part of the page of changes.
var hostileUpdate = `
-- {{.}} &ltb&gt onload=ran=1 #%20.go --
// Code generated <script>window.ran=1</script> DO NOT EDIT.

package evil

import (
	_ "os/exec"
	_ "net/<img/src=x/onerror=window.ran=1>` + strings.Repeat("w", 200) + `"
)

const Joined = "<scr" + "ipt>window.ran=1</script>\u202e"

func foldedAway() {}
`

// An admin goes from a request for a waiver to the changes of a hostile version. Neither that
// version nor the one before it is stored.
func TestBrowserReview(t *testing.T) {
	t.Parallel()
	var loads atomic.Int64
	outside := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { loads.Add(1) }))
	t.Cleanup(outside.Close)

	s := harness.NewCompany(t, 0)
	public := strings.NewReplacer(harness.CompanyHost+"/open", "example.com").Replace
	s.Add(public(hostileModule("v0.9.0", outside.URL)))
	refused := s.Add(public(hostileModule("v1.0.0", outside.URL)) + hostileUpdate)
	p := s.Start()

	operator := func(args ...string) string {
		return strings.TrimSpace(s.MustRun(append(args, "--data-dir", s.Data)...))
	}
	operator("policy", "apply", s.Write("policy.yaml", "rules: [{deny: '*', versions: '>=v1.0.0'}]"))
	token := operator("token", "add", "ops", "--admin")
	s.WantStatus(p, "/"+refused.Path+"/@v/list", http.StatusOK)
	s.MustRun("waiver", "request", refused.String(), "--reason", "a fix", "--server", p.URL, "--token-file", s.Write("token", token))

	b := newBrowser(t)
	b.open(p.URL + "/admin/waivers")
	act(b, chromedp.SendKeys(`[name="token"]`, token+"\r"))
	b.waitText("Open requests")
	b.press("Review the changes")
	b.waitText("all of v1.0.0 counts as new")

	b.may("404 (Not Found)")
	b.open(p.URL + "/diff/" + refused.Path + "?from=v0.9.0&to=v1.0.0")
	b.press("Fetch v0.9.0 and compare")
	b.waitText("2 new for this module")
	b.says("#imports .bad", "os/exec in 1 generated file")
	b.says("#api", `const Joined = "<script>window.ran=1</script>\u202e"`)

	if strings.Contains(b.text("#files"), "foldedAway") {
		t.Error("the generated file is not folded")
	}
	eval[int](b, `[...document.querySelectorAll("main details")].map((d) => d.open = true).length`)
	b.waitText("foldedAway")

	for _, width := range []int64{1280, 390} {
		b.screen(width, 800, "dark")
		b.fits("the review")
	}
	if found := eval[[]string](b, intrudersJS); len(found) > 0 || loads.Load() > 0 {
		t.Errorf("the page has %q, and has loaded %d files from another host", found, loads.Load())
	}
	s.WantStatus(p, harness.ArtifactPath(refused, artifact.Zip), http.StatusForbidden)
}
