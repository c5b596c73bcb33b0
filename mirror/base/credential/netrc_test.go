package credential

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestNetrcForms(t *testing.T) {
	const host, other = "machine h.example ", " login x password wrong\n"
	for name, c := range map[string]struct{ text, password string }{
		"comment after a value":     {host + "# the proxy\nlogin ci\npassword pw # new password since May", "pw"},
		"comment before a value":    {host + "login ci password\n # changed\npw", "pw"},
		"password with #":           {host + "login ci password #p#w", "#p#w"},
		"password is a keyword":     {host + "login ci password default", "default"},
		"quotes":                    {`machine "h.example" login "ci" password "p w # x" # "y"`, "p w # x"},
		"escapes":                   {host + `login ci password "p\"w\\\t"`, "p\"w\\\t"},
		"backslash without quotes":  {host + `login ci password p\tw`, `p\tw`},
		"quote that is not closed":  {host + `password "pw login ci`, `"pw`},
		"quotes inside a word":      {host + `login ci password "p"w`, `"p"w`},
		"single quotes are literal": {host + `login ci password 'pw'`, `'pw'`},
		"capitals, user":            {"Machine h.example User ci PASSWORD pw", "pw"},
		"other keywords":            {host + "account password login ci password pw protocol https", "pw"},
		"unknown word":              {host + "old\nlogin ci password pw", "pw"},
		"CR as line end":            {"# a\r" + host + "\rlogin ci\rpassword pw\r", "pw"},
		"macro in an entry":         {"machine a.example macdef init\n" + host + other + "\n" + host + "login ci password pw", "pw"},
		"default comes first":       {"default" + other + host + "login ci password pw", "pw"},
		"port":                      {host + other + "machine h.example:1" + other + "machine h.example:8443 login ci password pw", "pw"},
		"URL":                       {"machine https://h.example:8443/ login ci password pw", "pw"},
		"path":                      {host + other + "machine h.example/go/pro" + other + "machine h.example/go login ci password pw", "pw"},
	} {
		var log bytes.Buffer
		got, err := netrcLogin(c.text, "https://h.example:8443/go/proxy", slog.New(slog.NewTextHandler(&log, nil)))
		if got != Basic("ci", c.password) || err != nil || log.Len() > 0 {
			t.Errorf("%s: %q with %q, %v %s; want ci with %q", name, got.user, got.secret, err, &log, c.password)
		}
	}
}

func TestNetrcMachines(t *testing.T) {
	for _, c := range []struct {
		machine, source string
		want            bool
	}{
		{"h.example:443", "https://h.example", true},
		{"h.example:443", "https://h.example:8443", false},
		{"h.example:8443", "https://h.example", false},
		{"h.example/a", "https://h.example/ab", false},
		{"h.example", "https://h.example.org", false},
		{"::1", "http://[::1]:8080", true},
		{"[::1]:80", "http://[::1]", true},
	} {
		_, err := netrcLogin("machine "+c.machine+" login ci password pw", c.source, nil)
		if (err == nil) != c.want {
			t.Errorf("machine %s for %s: %v, want a match: %v", c.machine, c.source, err, c.want)
		}
	}
}

// A password with spaces is not truncated silently, and the message quotes no part of it.
func TestNetrcPasswordWithSpaces(t *testing.T) {
	for password, refused := range map[string]bool{`'s3 cret'`: true, `"s3 cret`: true, `“s3 cret”`: true, `s3 cret`: false} {
		var log bytes.Buffer
		_, err := netrcLogin("machine h.example\nlogin ci password "+password, "h.example", slog.New(slog.NewTextHandler(&log, nil)))
		said, line := log.String(), "line=2"
		if err != nil {
			said, line = err.Error(), "line 2"
		}
		if (err != nil) != refused || !strings.Contains(said, line) || strings.Contains(said, "s3") || strings.Contains(said, "cret") {
			t.Errorf("%s: %q, %v", password, said, err)
		}
	}
}
