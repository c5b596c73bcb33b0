//go:build signin

package signin

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"modmirror/mirror/mirrortest/poll"
)

// openWithCookie returns the status of the account page for a copy of a cookie, at the next node.
func (c *company) openWithCookie(cookie string) int {
	c.T.Helper()
	r, _ := http.NewRequestWithContext(c.T.Context(), http.MethodGet, c.url+"/account", nil)
	r.Header.Set("Cookie", cookie)

	resp, err := c.transport.RoundTrip(r)
	if err != nil {
		c.T.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestSignOutEndsEverySessionOfTheBrowser(t *testing.T) {
	c := newCompany(t)
	b := newBrowser(t)
	const email = "dev@example.com"

	b.open(c.url + "/account")
	c.signIn(b, email, "shop")
	b.waitText("Your account")
	first := *c.cookie.Load()
	if got := c.openWithCookie(first); got != http.StatusOK {
		t.Fatalf("a copy of the first cookie gets %d, want 200", got)
	}

	t.Log("the approval of a login, and a refresh of the permissions, each sign in again")
	dev := c.newLaptop()
	dev.login(func(url string) {
		c.expect(email, "shop")
		b.open(url)
		b.click("Approve")
	})
	second := *c.cookie.Load()

	c.expect(email, "shop")
	b.open(c.url + "/account")
	b.waitFor("window.isBeforeRefresh = true") // the sign-in returns to a page with the same text
	b.click("refresh your permissions")
	b.waitFor(`!window.isBeforeRefresh && document.body.innerText.includes("Your account")`)
	third := *c.cookie.Load()
	if first == second || second == third {
		t.Fatal("the approval or the refresh has not replaced the cookie")
	}

	b.click("Sign out")
	b.waitText("You are signed out")
	for i, cookie := range []string{first, second, third} {
		isRefusedEverywhere := func() bool {
			for range c.Nodes {
				if c.openWithCookie(cookie) != http.StatusUnauthorized {
					return false
				}
			}
			return true
		}
		if !poll.WaitUntil(5*time.Second, isRefusedEverywhere) {
			t.Errorf("cookie %d still opens the account page", i+1)
		}
	}

	t.Log("the laptop keeps its token")
	c.WantContains(dev.does("modmirror", "whoami"), email)
}

func TestAdminFormsSurviveReloadAndSignOut(t *testing.T) {
	c := newCompany(t)
	b := newBrowser(t)
	secret := func() string {
		b.waitFor(`document.getElementById("secret")`)
		return act(b, chromedp.Evaluate[string](`document.getElementById("secret").textContent`))
	}

	c.MustRun(c.ArgsFor(c.Nodes[0], "token", "add", "ci", "--read", "*")...)
	b.open(c.url + "/admin/tokens")
	c.signIn(b, "admin@example.com", "mirror-admins")

	t.Log("a reload after a rotation shows the same secret")
	b.click("Rotate…")
	b.fill("overlap", "0")
	b.click("Rotate")
	copied := secret()
	b.reload()
	if got := secret(); got != copied || c.status(c.Nodes[0], "/v1/me", copied) != http.StatusOK {
		t.Error("the reload has replaced the secret that was copied")
	}

	t.Log("a draft of the policy outlasts its session")
	const draft = "rules: [{deny: example.com/old, reason: unmaintained}]"
	b.open(c.url + "/admin/policy")
	b.fill("text", draft)
	b.waitFor(`(fetch("../signout", {method: "POST"}).then(() => window.isOut = true), true)`)
	b.waitFor(`window.isOut`)
	b.click("Review the change")
	b.waitText("Your session has ended")
	b.look("resend")

	tab := b.newTab()
	tab.open(act(b, chromedp.Evaluate[string](`document.querySelector("main a").href`)))
	c.signIn(tab, "admin@example.com", "mirror-admins")
	tab.waitText("Administration")

	b.click("Continue")
	b.click("Apply on all nodes")
	b.waitText("Policy 1 is in force")
	if got := c.MustRun(c.ArgsFor(c.Nodes[0], "policy", "show")...); !strings.Contains(got, draft) {
		t.Errorf("got the policy %q, want the draft", got)
	}
}
