package upstream

import (
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"modmirror/mirror/base/credential"
)

func TestLoginFilesMustNameOneHost(t *testing.T) {
	token, password := LoginFiles{Token: "f"}, LoginFiles{Password: "f"}
	for name, tt := range map[string]struct {
		files      LoginFiles
		list, want string
	}{
		"one proxy":                 {files: token, list: "a.test/go,direct"},
		"two paths of one host":     {files: token, list: "https://a.test/x|https://A.test:443/y"},
		"a named host":              {files: LoginFiles{Token: "f", Host: "b.test:8443"}, list: "a.test,b.test:8443"},
		"a host as the error names": {files: LoginFiles{Token: "f", Host: "https://b.test"}, list: "a.test,b.test"},
		"the default list":          {files: token, want: "needs the URL of a module proxy"},
		"two hosts":                 {files: token, list: "a.test|u:secret@b.test", want: "one of https://a.test, https://b.test"},
		"a host that is not listed": {files: LoginFiles{Token: "f", Host: "b.test"}, list: "a.test", want: "one of https://a.test"},
		"a host without a file":     {files: LoginFiles{Host: "a.test"}, list: "a.test", want: "needs --upstream-token-file"},
		"two files":                 {files: LoginFiles{Token: "f", Password: "g"}, list: "a.test", want: "set only one"},
		"no user":                   {files: password, list: "a.test", want: "https://USER@a.test"},
		"a password in the URL too": {files: password, list: "https://u:secret@a.test", want: "has a password too"},
		"no TLS":                    {files: token, list: "http://a.test", want: "unencrypted"},
	} {
		t.Run(name, func(t *testing.T) {
			got := ""
			if err := tt.files.Check(tt.list); err != nil {
				got = err.Error()
			}
			if (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) || strings.Contains(got, "secret") {
				t.Errorf("Check(%q) = %q, want %q", tt.list, got, tt.want)
			}
		})
	}
}

func TestLoginGoesOnlyToItsHostAndFollowsItsFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "secret")
	const list = "https://first.test,https://ci@corp.test/go,https://last.test"

	for name, tt := range map[string]struct {
		files LoginFiles
		login func(secret string) credential.Login
	}{
		"token": {LoginFiles{Token: file, Host: "corp.test"}, credential.Bearer},
		"password": {LoginFiles{Password: file, Host: "corp.test"},
			func(secret string) credential.Login { return credential.Basic("ci", secret) }},
	} {
		t.Run(name, func(t *testing.T) {
			var mu sync.Mutex
			got := map[string]string{}
			c := Config{Transport: roundTrip(func(r *http.Request) (*http.Response, error) {
				mu.Lock()
				defer mu.Unlock()
				if header := r.Header.Get("Authorization"); header != "" {
					got[r.URL.Host+r.URL.Path] = header
				}

				w := httptest.NewRecorder()
				if r.URL.Host == "corp.test" {
					http.Redirect(w, r, "https://cdn.test/file", http.StatusFound)
				} else if r.URL.Host != "last.test" {
					w.WriteHeader(http.StatusNotFound)
				}
				return w.Result(), nil
			})}

			write := func(secret string) {
				if err := os.WriteFile(file, []byte(secret+"\r\n"), 0o600); err != nil {
					t.Fatal(err)
				}
			}
			write("old")
			var err error
			if c.Login, err = tt.files.Open(list, nil); err != nil {
				t.Fatal(err)
			}
			l := parse(t, list, c)
			private, err := OpenPrivate("a.test", "https://corp.test/private", credential.Files{}, c)
			if err != nil {
				t.Fatal(err)
			}
			defer private.Close()

			for _, secret := range []string{"old", "new"} {
				write(secret)
				if _, err := l.Versions(t.Context(), "example.com/m"); err != nil {
					t.Fatal(err)
				}
				if _, err := private.Versions(t.Context(), "a.test/m"); err == nil {
					t.Fatal("the private source has listed a module that it lacks")
				}

				want := map[string]string{"corp.test/go/example.com/m/@v/list": tt.login(secret).Authorization()}
				if !maps.Equal(got, want) {
					t.Errorf("sent %q, want %q", got, want)
				}
			}
		})
	}
}
