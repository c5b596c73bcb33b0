//go:build signin

package signin

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/mirrortest/poll"
)

func TestFromEmptyLaptopToBuild(t *testing.T) {
	c := newCompany(t)
	cart, payroll, denied := c.AddPrivate("shop/cart"), c.AddPrivate("hr/payroll"), c.AddPublic("leftpad")
	c.AddTestModules()
	operator := func(args ...string) string { return c.MustRun(c.ArgsFor(c.Nodes[0], args...)...) }
	operator("policy", "apply", c.Write("policy.yaml", "rules: [{deny: "+denied.Path+", reason: unmaintained}]"))
	b := newBrowser(t)

	t.Log("a stranger does not get in")
	b.open(c.url + "/")
	b.waitText("Sign in with")
	b.look("signin")
	c.signIn(b, "stranger@example.org", "shop")
	b.waitText("stranger@example.org has no access to this mirror")
	b.look("signin-refused")

	t.Log("one command sets up an empty laptop")
	dev := c.newLaptop()
	dev.login(func(url string) {
		b.open(url)
		c.signIn(b, "dev@example.com", "shop", "*", "hr.git")
		b.waitText("Give this computer your access?")
		b.look("device-approve")
		b.click("Approve")
	})
	c.WantContains(dev.does("modmirror", "whoami"), "dev@example.com", harness.CompanyHost+"/shop")
	dev.write("app/app.go", "package app\n\nimport _ \""+cart.Path+"\"\n")
	dev.does("go", "get", cart.String())
	dev.does("go", "build", ".")
	c.WantContains(dev.fails("go", "mod", "download", payroll.String()), "403")

	t.Log("a stranger sends a code")
	var started api.DeviceStarted
	if status, body := c.post(c.Nodes[0], "/v1/device", `{"label":"<i>your-laptop"}`); json.Unmarshal([]byte(body), &started) != nil {
		t.Fatal(status, body)
	}
	c.expect("dev@example.com", "shop") // each login asks the provider again
	b.open(c.url + "/device")
	b.look("device-code")
	b.fill("code", started.UserCode)
	b.click("Continue")
	b.waitText("The request comes from " + remoteAddress)
	b.waitText("<i>your-laptop")
	b.look("device-warning")
	b.click("Deny")
	b.waitText("gets no token")
	b.look("device-denied")

	t.Log("a machine without the binary runs the lines of the account page, twice")
	b.open(c.url + "/account")
	b.look("account")
	b.fill("label", "build box")
	b.click("Create a token")
	b.waitText("Your new token")
	b.look("token")
	token := act(b, chromedp.Evaluate[string](`document.getElementById("secret").textContent`))
	lines := act(b, chromedp.Evaluate[string](`document.getElementById("sh").textContent`))
	box := c.newLaptop()
	box.does("sh", "-ec", lines+"\n"+lines)
	box.does("go", "mod", "download", cart.String())

	t.Log("a refusal leads to a request for a waiver")
	refusal := dev.fails("go", "get", denied.String())
	link := regexp.MustCompile(`https://\S+/refused/\S+`).FindString(refusal)
	if link == "" {
		t.Fatalf("the refusal has no link:\n%s", refusal)
	}
	b.open(link)
	b.waitText("unmaintained")
	b.fill("reason", "the release needs it")
	b.click("Request a waiver")
	b.waitFor(`!document.querySelector("#request")`)
	b.open(c.url + "/admin/waivers")
	b.waitText("is not an admin")
	b.open(c.url + "/account")
	b.click("Sign out")
	b.waitText("You are signed out")

	t.Log("an admin approves it, and the build passes")
	b.open(c.url + "/admin/waivers")
	c.signIn(b, "admin@example.com", "mirror-admins")
	b.waitText("the release needs it")
	b.click("Approve")
	b.waitFor(`document.querySelector(".notice.ok")`)
	dev.write("app/pad.go", "package app\n\nimport _ \""+denied.Path+"\"\n")
	dev.does("go", "get", denied.String())
	dev.does("go", "build", ".")
	c.WantContains(operator("cluster", "audit"), "admin@example.com")

	t.Log("tokens and sessions outlast the provider")
	if err := c.provider.Shutdown(); err != nil {
		t.Fatal(err)
	}
	b.open(c.url + "/account")
	b.waitText("admin@example.com")
	for _, n := range c.Nodes {
		if status := c.status(n, "/"+cart.Path+"/@v/v1.0.0.zip", token); status != http.StatusOK {
			t.Errorf("%s answers %d before the revocation", n.Name, status)
		}
	}

	t.Log("the developer leaves")
	operator("token", "revoke", "--person", "dev@example.com")
	if !poll.WaitUntil(time.Second, func() bool { return c.isRefusedEverywhere(token) }) {
		t.Error("a second after its revocation, a node accepts the token")
	}
	dev.does("go", "clean", "-modcache")
	c.WantContains(dev.fails("go", "build", "."), "modmirror login")

	t.Log("without a quorum, tokens work but give no session")
	ci := strings.TrimSpace(operator("token", "add", "ci", "--read", harness.CompanyHost))
	c.Nodes[1].Kill()
	c.Nodes[2].Kill()
	status, body := c.post(c.Nodes[0], "/signin", "token="+ci)
	if status != http.StatusServiceUnavailable || c.status(c.Nodes[0], "/health", ci) != http.StatusOK {
		t.Errorf("the sign-in answers %d, or the token does not work", status)
	}
	c.WantContains(body, "existing ones keep working", "continue without a session")

	for _, n := range c.Nodes {
		for _, secret := range []string{"mmt_", c.provider.ClientSecret, "code=", "link="} {
			if strings.Contains(n.Output(), secret) {
				t.Errorf("the log of %s contains %q", n.Name, secret)
			}
		}
	}
}
