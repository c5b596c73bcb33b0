//go:build signin

package signin

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/chromedp/chromedp"

	"modmirror/mirror/base/task"
)

// heldForm lets the balancer hold back the first response to a form, as a slow network does.
type heldForm struct {
	posts             atomic.Int32
	answered, release chan struct{}
}

// withHeldForms adds two URLs for the page: one waits for the held response, and one releases it.
func (c *company) withHeldForms(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch h := c.held.Load(); {
		case r.URL.Path == "/test/answered":
			task.Await(r.Context(), h.answered)
		case r.URL.Path == "/test/release":
			close(h.release)
		case h != nil && r.Method == http.MethodPost && h.posts.Add(1) == 1:
			first := httptest.NewRecorder()
			next.ServeHTTP(first, r)
			close(h.answered)
			task.Await(r.Context(), h.release)

			maps.Copy(w.Header(), first.Header())
			w.WriteHeader(first.Code)
			_, _ = first.Body.WriteTo(w) // the browser may have left
		default:
			next.ServeHTTP(w, r)
		}
	})
}

// These scripts run between the two clicks.
const (
	briefPause = `await new Promise((done) => setTimeout(done, 50))`
	// afterTheChange also hides the second click from the page's script, as if JavaScript were off.
	afterTheChange = `await fetch("/test/answered"); addEventListener("submit", (e) => e.stopPropagation(), true)`
)

// doubleClick clicks a button twice before the first response arrives, and waits for a text. It
// returns the number of forms that the browser has sent.
func (c *company) doubleClick(b *browser, label, between, want string) int32 {
	b.t.Helper()
	button := fmt.Sprintf(`[...document.querySelectorAll("main button")].find(e => e.textContent == %q)`, label)
	b.waitFor(button)

	h := &heldForm{answered: make(chan struct{}), release: make(chan struct{})}
	c.held.Store(h)
	act(b, chromedp.Evaluate[bool](fmt.Sprintf(`setTimeout(async (button) => {
		button.click(); %s; button.click(); fetch("/test/release");
	}, 0, %s), true`, between, button)))

	b.waitText(want)
	if act(b, chromedp.Evaluate[bool](`Boolean(document.querySelector("main .notice.bad"))`)) {
		b.t.Errorf("after a double click on %s, the page shows an error", label)
	}
	return h.posts.Load()
}

func TestDoubleClickShowsTheFirstResult(t *testing.T) {
	c := newCompany(t)
	denied := c.AddPublic("leftpad")
	operator := func(args ...string) string { return c.MustRun(c.ArgsFor(c.Nodes[0], args...)...) }
	admin := strings.TrimSpace(operator("token", "add", "ops", "--admin"))
	b := newBrowser(t)

	b.open(c.url + "/account")
	b.fill("token", admin)
	c.doubleClick(b, "Sign in", briefPause, "Your account")
	if got := act(b, chromedp.Evaluate[int](`document.querySelectorAll("[data-label=Browser]").length`)); got != 1 {
		t.Errorf("a double click has made %d sessions, want 1", got)
	}

	for i, mode := range []struct {
		between string
		posts   int32
	}{{briefPause, 1}, {afterTheChange, 2}} {
		doubleClick := func(label, want string) {
			t.Helper()
			if got := c.doubleClick(b, label, mode.between, want); got != mode.posts {
				t.Errorf("a double click on %s has sent %d forms, want %d", label, got, mode.posts)
			}
		}

		b.open(c.url + "/admin/policy")
		b.fill("text", fmt.Sprintf("rules: [{deny: %s, reason: round %d}]", denied.Path, i))
		b.click("Review the change")
		doubleClick("Apply on all nodes", fmt.Sprintf("Policy %d is in force.", 2*i+1))

		b.open(c.url + "/refused/" + denied.String())
		b.fill("reason", "the release needs it")
		b.click("Request a waiver")
		b.waitText("Decide on it")
		b.open(c.url + "/admin/waivers")
		doubleClick("Approve", "is approved.")

		operator("token", "add", "ci", "--read", "*")
		b.open(c.url + "/admin/tokens")
		act(b, chromedp.Click(`[aria-label^="Revoke ci "]`))
		doubleClick("Revoke", "You have revoked the token ci")

		b.open(c.url + "/account")
		b.fill("label", "laptop")
		b.click("Create a token")
		b.click("Back to your account")
		doubleClick("Revoke", "It is revoked.")
	}
}

func TestWaiverRequestOutlastsItsSession(t *testing.T) {
	c := newCompany(t)
	denied := c.AddPublic("leftpad")
	c.MustRun(c.ArgsFor(c.Nodes[0], "policy", "apply", c.Write("policy.yaml", "rules: [{deny: "+denied.Path+"}]"))...)
	b := newBrowser(t)
	email := strings.Repeat("long", 15) + ".o'brien@example.com"

	b.open(c.url + "/refused/" + denied.String())
	c.signIn(b, email, "mirror-admins")
	b.fill("reason", "the release needs it")
	b.waitFor(`(fetch("/go/signout", {method: "POST"}).then(() => window.isOut = true), true)`)
	b.waitFor(`window.isOut`)
	b.click("Request a waiver")
	b.waitText("Your session has ended")
	b.look("resend-waiver")

	tab := b.newTab()
	tab.open(act(b, chromedp.Evaluate[string](`document.querySelector("main a").href`)))
	c.signIn(tab, email, "mirror-admins")
	tab.fill("label", "laptop")
	tab.click("Create a token")
	tab.waitText("Your new token")
	token := act(tab, chromedp.Evaluate[string](`document.getElementById("secret").textContent`))

	b.click("Continue")
	b.waitText("Requested by")
	b.waitText("the release needs it")

	t.Log("the long address fits on a phone")
	c.status(c.Nodes[0], "/"+denied.Path+"/@v/v1.0.0.zip", token)
	for _, page := range []string{"/requests", "/admin/requests", "/admin/audit"} {
		b.open(c.url + page)
		b.waitText("brien@example.com")
		b.look("long-address")
	}
}
