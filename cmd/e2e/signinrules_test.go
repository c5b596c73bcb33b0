//go:build long

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
	"modmirror/mirror/auth/oidc/oidctest"
)

// employee is a person with a browser and an account at the provider.
type employee struct {
	*branchOffice
	provider *oidctest.Provider
	browser  *http.Client
	email    string
	groups   []string
}

// wantPage sends a GET, or a POST if there is a body, and follows all redirects.
func (e *employee) wantPage(path, body string, status int) string {
	e.T.Helper()
	e.provider.Set(oidctest.Behavior{Claims: map[string]any{"email": e.email, "email_verified": true, "groups": e.groups}})

	r, _ := http.NewRequestWithContext(e.T.Context(), http.MethodGet, e.centre.URL+path, strings.NewReader(body))
	if body != "" {
		r.Method = http.MethodPost
		r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	resp, err := e.browser.Do(r)
	if err != nil {
		e.T.Fatal(err)
	}
	defer resp.Body.Close()

	page, err := io.ReadAll(resp.Body)
	if err != nil || resp.StatusCode != status {
		e.T.Fatalf("%s %s: %s, %v, want %d\n%s", r.Method, path, resp.Status, err, status, page)
	}
	return string(page)
}

// logIn approves a login with the browser's session, and returns its token.
func (e *employee) logIn() string {
	e.T.Helper()
	var started api.DeviceStarted
	_ = json.Unmarshal([]byte(e.wantPage("/v1/device", "{}", 200)), &started) // the approval fails without a code

	e.wantPage("/device", "", 200)
	e.wantPage("/device", "decision=approve&code="+started.UserCode, 200)

	var polled struct{ Token string }
	if err := json.Unmarshal([]byte(e.wantPage("/v1/device/poll", `{"deviceCode":"`+started.DeviceCode+`"}`, 200)), &polled); err != nil {
		e.T.Fatal(err)
	}
	return polled.Token
}

func TestRightsFollowProviderAndRules(t *testing.T) {
	t.Parallel()
	o := newBranchOffice(t, harness.CompanyHost)
	cart, pay := zipAt(o.AddPrivate("shop/cart")), zipAt(o.AddPrivate("hr/pay"))
	provider := oidctest.New(t, oidctest.Behavior{})
	signIn := "/signin?with=" + url.QueryEscape(provider.URL)

	entries := harness.ReadFile(t, strings.TrimPrefix(o.PrivateFlag(), "--config="))
	setRules := func(rules string) {
		o.Write("modmirror.yaml", fmt.Sprintf("%soidc: [{issuer: %q, client-id: %s, own: true, rules: [%s]}]\n",
			entries, provider.URL, oidctest.ClientID, strings.ReplaceAll(rules, "HOST", harness.CompanyHost)))
		o.runAtCentre("reload")
	}
	hire := func(email string, groups ...string) *employee {
		jar, _ := cookiejar.New(nil) // it never fails
		e := &employee{o, provider, &http.Client{Jar: jar}, email, groups}
		e.wantPage(signIn, "", 200)
		return e
	}

	const usual = "{read: 'HOST/{groups}'}, {claims: {groups: admins}, admin: true}"
	setRules(usual)
	dev, boss := hire("dev@example.com", "shop"), hire("boss@example.com", "admins", "hr")
	edge := o.startEdge()

	t.Log("a second login has the new right")
	o.WantStatus(harness.CompanyLogin(o.centre, dev.logIn()), pay, http.StatusForbidden)
	dev.groups = []string{"shop", "hr"}
	o.WantContains(dev.wantPage("/account", "", 200), "refresh your permissions")
	token := dev.logIn()
	laptop, atEdge := harness.CompanyLogin(o.centre, token), harness.CompanyLogin(edge, token)
	o.WantStatus(laptop, pay, http.StatusOK)
	o.WantStatus(atEdge, pay, http.StatusOK)

	t.Log("a narrower rule takes rights from those whom it no longer matches")
	bossLaptop := harness.CompanyLogin(o.centre, boss.logIn())
	boss.wantPage("/admin", "", 200)
	setRules("{claims: {groups: shop}, read: HOST/shop}, {claims: {groups: admins}, read: HOST/hr}")
	o.WantStatus(laptop, pay, http.StatusForbidden)
	o.WantStatus(laptop, cart, http.StatusOK)
	o.WantStatus(bossLaptop, pay, http.StatusOK)
	boss.wantPage("/admin", "", 403)
	o.WaitStatus(atEdge, pay, http.StatusForbidden)
	if list := o.runAtCentre("token", "list", "--person", dev.email); strings.Contains(list, "/hr") {
		t.Errorf("the list shows a lost right:\n%s", list)
	}

	t.Log("the correction of a mistyped rule repairs the tokens")
	setRules("{claims: {groups: shpo}, read: HOST}")
	o.WantResponse(laptop, cart, http.StatusUnauthorized, "sign-in rules have changed")
	dev.wantPage("/account", "", 401)
	setRules(usual)
	o.WantStatus(laptop, pay, http.StatusOK)

	t.Log("too many groups give advice")
	for n := range 2000 {
		dev.groups = append(dev.groups, fmt.Sprint("team-", n))
	}
	o.WantContains(dev.wantPage(signIn, "", 403), "too many groups", "common prefix")
	setRules(usual + ", {claims: {groups: team-7}, read: HOST}")
	dev.wantPage(signIn, "", 200)

	t.Log("a mistyped name revokes nothing")
	o.WantContains(boss.wantPage("/admin/tokens/revoke", "person=dev&confirmed=1", 400), "had no tokens", `<option value="dev@example.com">`)
	o.WantContains(boss.wantPage("/admin/tokens/revoke", "person=dev@example.com&confirmed=1", 200), "You have revoked")
	o.WantStatus(laptop, cart, http.StatusUnauthorized)
}

func TestRefusedLookupKeepsClientsOnTheMirror(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	name, _, _ := strings.Cut(s.DB.Key(), "+")

	s.WantResponse(s.Start(s.PrivateFlag()), "/sumdb/"+name+"/lookup/"+harness.CompanyHost+"/a@v1.0.0", http.StatusForbidden, "GONOSUMDB")
}
