package egress

import (
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
)

func TestProxyFor(t *testing.T) {
	const direct, malformed, gate = "<nil>", "malformed", "http://gate:3128"
	for _, c := range []struct{ proxy, noProxy, want string }{
		{"", "", direct},
		{gate, "", gate},
		{"gate:3128", "", gate},
		{"\"http://gate:3128/\"\r\n", "", gate},
		{"gate", "", "http://gate:80"},
		{"u:p@ss%23@gate:3128", "", "http://u:p%40ss%23@gate:3128"},
		{"http://u:pa#ss@gate:3128", "", malformed},
		{"http://u:12/34@gate:3128", "", malformed},
		{"ftp://gate", "", malformed},
		{"ftp://gate", "*", direct},
		{gate, "*.example.test", direct},
		{gate, ".example.test", direct},
		{gate, ".git.example.test", direct},
		{gate, "EXAMPLE.test", direct},
		{gate, "git.example.test:443", direct},
		{gate, "a.test git.example.test", direct},
		{gate, `"a.test";"git.example.test"`, direct},
		{gate, "git.example.test:8443", gate},
		{gate, "ample.test", gate},
	} {
		env := map[string]string{"HTTPS_PROXY": c.proxy, "no_proxy": c.noProxy, "HTTP_PROXY": "other"}
		rules := NewRules(func(name string) string { return env[name] })

		via, err := rules.ProxyFor(&url.URL{Scheme: "https", Host: "git.example.test"})
		got := fmt.Sprint(via)
		if errors.Is(err, ErrMalformed) {
			got = malformed
		}
		if got != c.want {
			t.Errorf("ProxyFor with %q = %s, %v; want %s", env, got, err, c.want)
		}
	}
}

func useProxy(t *testing.T, proxy string) {
	before := processRules
	t.Cleanup(func() { processRules = before })

	env := map[string]string{"HTTP_PROXY": proxy, "HTTPS_PROXY": proxy}
	processRules = func() Rules { return NewRules(func(name string) string { return env[name] }) }
}

func TestCheckVariables(t *testing.T) {
	for proxy, want := range map[string]error{"": nil, "gate:3128": nil, "socks4://gate": ErrMalformed} {
		useProxy(t, proxy)
		if err := CheckVariables(); err != want {
			t.Errorf("CheckVariables with %q = %v", proxy, err)
		}
	}
}

// Without a proxy of its own, the mirror takes a squid for a part of the host.
func TestReverseProxy(t *testing.T) {
	useProxy(t, "")
	page := &http.Response{StatusCode: http.StatusNotFound, Header: http.Header{"X-Squid-Error": {"ERR_ACCESS_DENIED 0"}}}
	if isProxyPage(httptest.NewRequest(http.MethodGet, "https://host.test/", nil), page) {
		t.Error("the answer is blamed on the HTTP proxy")
	}
}

func TestWhoAnswers(t *testing.T) {
	for name, c := range map[string]struct {
		scheme, header string
		status         int
		want           string // in the error; "": the answer is the host's
		lasts          bool
	}{
		"refused tunnel":     {"https", "Via: gate", 403, "403 Forbidden in place of host.test; have the host", true},
		"wrong password":     {"https", "Via: gate", 407, "user and password", true},
		"unreachable host":   {"https", "Via: gate", 503, "can reach the host", false},
		"block page":         {"http", "X-Squid-Error: ERR_ACCESS_DENIED 0", 403, "allowed", true},
		"block page as 404":  {"http", "X-Squid-Error: ERR_ACCESS_DENIED 0", 404, "allowed", true},
		"block page as 200":  {"http", "X-Squid-Error: ERR_ACCESS_DENIED 0", 200, "allowed", true},
		"standard mark":      {"http", "Proxy-Status: gate; error=http_request_denied", 403, "allowed", true},
		"the host's refusal": {"http", "Via: 1.1 gate (squid/5.7)", 403, "", false},
		"a reverse proxy":    {"http", "X-Squid-Error: ERR_CACHE_ACCESS_DENIED 0", 401, "", false},
		"stopped proxy":      {"https", "", 0, "cannot be reached", false},
	} {
		t.Run(name, func(t *testing.T) {
			proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
				key, value, _ := strings.Cut(c.header, ": ")
				w.Header().Set(key, value)
				w.WriteHeader(c.status)
			}))
			defer proxy.Close()

			via := &url.URL{Scheme: "http", User: url.UserPassword("u", "s3cret"), Host: proxy.Listener.Addr().String()}
			if c.status == 0 {
				via.Host = "127.0.0.1:1"
			}
			transport := NewTransport(Options{})
			useProxy(t, via.String())

			resp, err := (&http.Client{Transport: Checked(transport)}).Get(c.scheme + "://host.test/")
			if err == nil {
				resp.Body.Close()
			}

			text := fmt.Sprint(err)
			if (err == nil) != (c.want == "") || !strings.Contains(text, c.want) || strings.Contains(text, "s3cret") {
				t.Errorf("got %v, want %q", err, c.want)
			}
			if IsRefusal(err) != c.lasts {
				t.Errorf("IsRefusal(%v) = %t", err, !c.lasts)
			}
		})
	}
}
