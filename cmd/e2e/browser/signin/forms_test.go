//go:build signin

package signin

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

// reload sends the page's form again, and waits for the new page.
func (b *browser) reload() {
	b.t.Helper()
	b.waitFor(`(window.isOld = true, setTimeout(() => location.reload()))`)
	b.waitFor(`!window.isOld`)
}

// outlastSession ends the session, presses a button, and signs in again in another tab.
func (c *company) outlastSession(b *browser, button string) {
	b.t.Helper()
	b.waitFor(`(fetch("/signout", {method: "POST"}).then(() => window.isOut = true), true)`)
	b.waitFor(`window.isOut`)
	b.click(button)
	b.waitText("Your session has ended")

	tab := b.newTab()
	tab.open(act(b, chromedp.Evaluate[string](`document.querySelector("main a").href`)))
	c.signIn(tab, formsAdmin, "mirror-admins")
	tab.waitText("Administration")
}

const formsAdmin = "sean.o'brien@example.com"

func TestFormsClaimOnlyWhatHappened(t *testing.T) {
	c := newCompany(t)
	operator := func(args ...string) string { return c.MustRun(c.ArgsFor(c.Nodes[0], args...)...) }
	b := newBrowser(t)
	b.open(c.url + "/admin/tokens")
	c.signIn(b, formsAdmin, "mirror-admins")
	b.waitText(formsAdmin)

	t.Log("a mistyped person is not revoked, also after a reload")
	b.fill("person", "dev@exmaple.com")
	b.click("Revoke…")
	b.waitText("Check the spelling")
	b.click("Revoke")
	b.waitText("had no tokens or sessions")
	b.reload()
	b.waitText("had no tokens or sessions")

	t.Log("an invalid name is explained, and the input outlasts the session")
	b.open(c.url + "/admin/tokens")
	b.fill("name", "my ci")
	b.fill("read", "*")
	b.click("Add the token")
	b.waitFor(`document.querySelector(".notice.bad")?.innerText.includes("policy") === false`)
	b.fill("name", "ci")
	c.outlastSession(b, "Add the token")
	b.click("Continue")
	b.waitText("The token ci has the secret below")

	t.Log("an edit in the open editor leads to another review")
	b.open(c.url + "/admin/policy")
	b.fill("text", "rules: [{deny: example.com/first}]")
	b.click("Review the change")
	b.waitFor(`document.querySelector("main details")?.toggleAttribute("open", true)`)
	b.fill("text", "rules: [{deny: example.com/second}]")
	b.click("Apply on all nodes")
	b.waitText("Nothing was applied")
	b.waitText("+rules: [{deny: example.com/second}]")
	b.look("review")

	t.Log("so does an edit during a new sign-in")
	const last = "rules: [{deny: example.com/third}]"
	b.fill("text", "# an edit")
	c.outlastSession(b, "Apply on all nodes")
	b.waitFor(`document.querySelector("main [name=text]").value == "# an edit"`)
	b.fill("text", last)
	b.click("Continue")
	b.waitText("+" + last)
	b.click("Apply on all nodes")
	b.waitText("Policy 1 is in force")
	if got := operator("policy", "show"); !strings.Contains(got, last) {
		t.Errorf("got the policy %q, want the last draft", got)
	}

	t.Log("a reason that is too long stays in its field")
	denied := c.AddPublic("third")
	operator("policy", "apply", c.Write("policy.yaml", "rules: [{deny: "+denied.Path+"}]"))
	b.open(c.url + "/refused/" + denied.String())
	b.fill("reason", "the release needs it")
	b.click("Request a waiver")
	b.click("Decide on it")
	b.waitText("Open requests")
	b.fill("reason", strings.Repeat("é", 300))
	b.click("Decline")
	b.waitText("shorten it from 300 to 250 characters")
	b.waitFor(`document.querySelector("main [name=reason]").value.length == 300`)
}
