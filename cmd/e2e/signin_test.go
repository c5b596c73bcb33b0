//go:build long

package e2e

import (
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"

	"modmirror/cmd/e2e/harness"
	"modmirror/cmd/internal/api"
)

// A pasted token gives a session, which works for pages only, and approves the login of a laptop.
func TestSessionOfPastedToken(t *testing.T) {
	t.Parallel()
	s := harness.NewCompany(t, 0)
	mv := s.AddPrivate("shop/cart")
	p := s.Start(s.PrivateFlag(), "--require-login", "--log-level=debug")
	token, zip := s.AddReadToken("dev", harness.CompanyHost+"/shop"), "/"+mv.Path+"/@v/v1.0.0.zip"
	client := http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	// ask sends a request with pairs of header names and values. A body makes it a POST.
	ask := func(status int, path, body string, header ...string) (http.Header, string) {
		t.Helper()
		r, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, p.URL+path, strings.NewReader(body))
		if body != "" {
			r.Method = http.MethodPost
			r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
		}
		for pair := range slices.Chunk(header, 2) {
			r.Header.Set(pair[0], pair[1])
		}
		resp, err := client.Do(r)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if err != nil || resp.StatusCode != status {
			t.Fatalf("%s %s: %s, %v, want %d\n%s", r.Method, path, resp.Status, err, status, text)
		}
		return resp.Header, string(text)
	}

	if h, _ := ask(303, "/device?link=a", "", "Accept", "text/html"); h.Get("Location") != "/signin?next=%2Fdevice%3Flink%3Da" {
		t.Errorf("a browser is led to %s", h.Get("Location"))
	}
	ask(401, "/account", "")
	ask(401, "/", "", "Accept", "text/html", "X-Forwarded-Host", "plain.example.com") // sessions do not work on that host
	ask(401, "/signin?basic", "", "Accept", "text/html")
	ask(303, "/signin?basic", "", "Accept", "text/html", "Authorization", "Bearer "+token)
	_, page := ask(200, "/signin", "")
	_, style, _ := strings.Cut(page, `stylesheet" href="`)
	ask(200, style[:strings.IndexByte(style, '"')], "")
	if _, setup := ask(200, "/v1/setup", ""); strings.Contains(setup, harness.CompanyHost) {
		t.Errorf("without a login, the setup is %s", setup)
	}
	ask(401, "/v1/setup", "", "Authorization", "Bearer wrong")
	ask(403, "/signin", "token=wrong")
	ask(403, "/signin", "token="+token, "Sec-Fetch-Site", "cross-site")
	h, _ := ask(303, "/signin", "token=+"+token)
	cookie, _, _ := strings.Cut(h.Get("Set-Cookie"), ";")
	name, secret, _ := strings.Cut(cookie, "=")
	ask(200, "/account", "", "Cookie", cookie)
	ask(401, "/account", "", "Cookie", name+"="+token)
	ask(401, zip, "", "Cookie", cookie)
	ask(401, zip, "", "Authorization", "Bearer "+secret)
	ask(403, "/account", "days=1", "Cookie", cookie, "Sec-Fetch-Site", "same-site")
	ask(403, "/account", "days=1", "Cookie", cookie, "Origin", "https://x.test")

	var started api.DeviceStarted
	var polled api.DevicePolled
	post := func(path, body string, into any) {
		t.Helper()
		if _, text := ask(200, path, body); json.Unmarshal([]byte(text), into) != nil {
			t.Fatalf("%s answers %s", path, text)
		}
	}
	post("/v1/device", `{"label":"<laptop>"}`, &started)
	poll, approval := `{"deviceCode":"`+started.DeviceCode+`"}`, "code="+started.UserCode+"&decision=approve"
	ask(200, "/device?"+approval, "", "Cookie", cookie)
	_, page = ask(200, "/device", "code="+started.UserCode, "Cookie", cookie)
	s.WantContains(page, "&lt;laptop&gt;", "127.0.0.1", harness.CompanyHost+"/shop")
	if post("/v1/device/poll", poll, &polled); polled.State != api.LoginPending {
		t.Fatalf("before the approval, the login is %s", polled.State)
	}
	ask(200, "/device", approval, "Cookie", cookie)
	if post("/v1/device/poll", poll, &polled); polled.DeviceToken == nil {
		t.Fatalf("after the approval, the login is %s", polled.State)
	}

	ask(303, "/signout", "-", "Cookie", cookie)
	ask(401, "/account", "", "Cookie", cookie)
	ask(200, zip, "", "Authorization", "Bearer "+polled.Secret)
	_, setup := ask(200, "/v1/setup", "", "Authorization", "Bearer "+polled.Secret)
	s.WantContains(setup, mv.String())
	for _, secret := range []string{"mmt_", started.UserCode, started.DeviceCode} {
		if strings.Contains(p.Output(), secret) {
			t.Errorf("the log contains %s", secret)
		}
	}
}
